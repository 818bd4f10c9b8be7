//! `UpdateOrder=`: whether [stand-ins](crate::stand_in) serve during an update.
//!
//! A *stand-in* is a temporary extra instance with the new version. A blue-green update starts one
//! for each instance, which is called its *double*.

/// The values of `UpdateOrder=`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum UpdateOrder {
    /// Each unit stops, and then starts with the new version.
    #[default]
    StopFirst,
    /// One stand-in serves meanwhile.
    StartFirst,
    /// The doubles of all instances take the requests at once.
    BlueGreen,
}

impl UpdateOrder {
    pub(crate) fn parse(text: &str) -> Option<UpdateOrder> {
        let all = [Self::StopFirst, Self::StartFirst, Self::BlueGreen];
        all.into_iter().find(|order| order.as_str() == text)
    }

    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::StopFirst => "stop-first",
            Self::StartFirst => "start-first",
            Self::BlueGreen => "blue-green",
        }
    }

    /// Whether the unit runs beside a stand-in.
    pub fn has_stand_in(self) -> bool {
        self != Self::StopFirst
    }
}
