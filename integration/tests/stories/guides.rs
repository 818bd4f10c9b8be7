//! The commands of the manual work, and print what it shows.

mod long {
    use anyhow::Result;
    use integration::{Backing, Cluster};

    use crate::support::{cluster, copy_unit_files, guide};

    fn boot(name: &str) -> Result<Cluster> {
        let cluster = cluster(name, 3, Backing::EmbeddedStore)?;
        cluster.wait_for_votes()?;
        Ok(cluster)
    }

    /// Declares tests that follow a page each, on three new machines.
    macro_rules! pages {
        ($($test:ident: $page:literal,)+) => {$(
            #[test]
            fn $test() -> Result<()> {
                guide::follow(&boot(concat!("guide-", stringify!($test)))?, $page)
            }
        )+};
    }

    pages! {
        backup: "guides/backup.md#Export and import units",
        files: "guides/files.md",
        health: "guides/health-checks.md",
        jobs: "guides/jobs.md",
        load: "guides/load.md",
        drain: "guides/maintenance.md",
        placement: "guides/placement.md",
    }

    #[test]
    fn getting_started() -> Result<()> {
        let cluster = boot("guide-start")?;
        guide::follow(&cluster, "getting-started.md#Deploy services")?;
        guide::follow(&cluster, "getting-started.md#Update a service")?;
        guide::follow(&cluster, "getting-started.md#Clean up")
    }

    #[test]
    fn volumes() -> Result<()> {
        let cluster = boot("guide-volumes")?;
        guide::follow(&cluster, "guides/volumes.md#Let the data follow")?;
        guide::follow(&cluster, "guides/volume-backups.md#Back up now")?;
        guide::follow(&cluster, "guides/volume-backups.md#Restore")?;
        cluster.machine("m2")?.kill()?;
        guide::follow(&cluster, "guides/volumes.md#When the machine is lost")
    }

    #[test]
    fn tutorial() -> Result<()> {
        let cluster = boot("tutorial")?;
        copy_unit_files(&cluster, "examples/django")?;
        crate::https::prepare_example(&cluster, "10.99.0.80")?;
        let options = "--cacert /mnt/shared/root.pem\n--connect-to ::10.99.0.80:\n--max-time 5\n";
        cluster
            .machine("m1")?
            .write_file("/root/.curlrc", options)?;
        let follow = |section| guide::follow(&cluster, &format!("tutorial.md#{section}"));
        ["Deploy the application", "Add HTTPS", "Cut the power"]
            .into_iter()
            .try_for_each(follow)?;
        cluster.wait_for_replicas("db")?;
        cluster.wait_for_replicas("https")?;
        cluster.machine("m2")?.kill()?;
        follow("See it recover")?;
        cluster.machine("m2")?.boot()?;
        cluster.wait_for_votes()?;
        let rest = [
            "Add staging",
            "Try a version on one instance",
            "Change the database's password",
            "Restore a backup",
        ];
        rest.into_iter().try_for_each(follow)
    }

    #[test]
    fn shop() -> Result<()> {
        let cluster = boot("guide-shop")?;
        copy_unit_files(&cluster, "shop")?;
        let variables = "address=10.99.0.50/24\npassword=it's a $ecret\n";
        cluster.write_unit("prod.env", variables)?;
        for page in [
            "deploy.md#Deploy an application",
            "exec.md",
            "deploy.md#Update it",
            "deploy.md#When an update fails",
            "deploy.md#Take a deployment back",
            "deploy.md#Remove units",
        ] {
            guide::follow(&cluster, &format!("guides/{page}"))?;
        }
        Ok(())
    }
}
