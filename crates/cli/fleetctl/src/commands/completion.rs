//! `fleetctl completion SHELL`: prints shell completions.

use std::process::ExitCode;

use clap::Args;
use clap_complete::Shell;
use terminal::output;

/// Print shell completions
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Options {
    /// Shell
    #[arg(value_enum)]
    pub(super) shell: clap_complete::Shell,
}

const HELP: &str = "\
Example:
  source <(fleetctl completion bash)           the packages install them for all users";

/// Completes the names of units and sets where a command takes them. bash would offer files; only `load` and
/// `start` take those, too.
const UNITS_IN_BASH: &str = r#"
_fleetctl_units() {
    _fleetctl "$@"
    local -x FLEETCTL_NAMESPACE=${FLEETCTL_NAMESPACE:-${FLEET_NAMESPACE:-default}}
    [[ ${COMP_LINE-} =~ --namespace[\ =]+([a-z0-9-]+)\  ]] && FLEETCTL_NAMESPACE=${BASH_REMATCH[1]}
    local plain="s/^$FLEETCTL_NAMESPACE--//" sets
    if [[ $3 == --namespace ]]; then
        sets=$(fleetctl list-sets --namespace default --no-legend --fields=set 2>/dev/null)
        COMPREPLY=($(compgen -W "$(sed -n 's/--.*//p' <<<"$sets")" -- "$2"))
        return
    elif [[ $3 == --set || ($3 == promote && $2 != -*) ]]; then
        sets=$(fleetctl list-sets --no-legend --fields=set 2>/dev/null)
        COMPREPLY=($(compgen -W "$(sed "$plain" <<<"$sets")" -- "$2"))
        return
    fi
    [[ $2 == -* || $3 == -* ]] && return
    case ${COMP_WORDS[1]} in
    load | start) ;;
    cat | destroy | exec | history | journal | move | restart | runs | status | stop | undo | unload | why)
        compopt +o default +o bashdefault 2>/dev/null ;;
    volume) [[ $3 =~ ^(backups?|verify|restore|remove-backups)$ ]] || return ;;
    *) return ;;
    esac
    # bash passes only what follows the last @
    local word=${COMP_LINE:0:${COMP_POINT:-0}} units
    word=${word##*[[:space:]]}
    [[ $word == *"$2" ]] || word=$2
    units=$(fleetctl list-unit-files --no-legend --fields=unit 2>/dev/null | sed "$plain")
    COMPREPLY=($(compgen -W "$units" -- "$word"))
    COMPREPLY=("${COMPREPLY[@]#"${word%"$2"}"}")
}
complete -F _fleetctl_units -o nosort -o bashdefault -o default fleetctl
"#;

pub(crate) fn run(shell: Shell, mut definition: clap::Command) -> ExitCode {
    let mut script = Vec::new();

    clap_complete::generate(shell, &mut definition, "fleetctl", &mut script);
    if shell == Shell::Bash {
        script.extend_from_slice(UNITS_IN_BASH.as_bytes());
    }
    output::print(&String::from_utf8_lossy(&script));
    ExitCode::SUCCESS
}
