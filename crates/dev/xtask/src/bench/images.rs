//! `bench images`: an image with one new layer reaches three machines, with its unit and through a registry.

use anyhow::Result;
use integration::{Cluster, ImageRegistry};

use super::start::run_script;
use super::{median, median_and_worst, ratio};

const BASE_MIB: u32 = 200;
const LAYER_MIB: u32 = 20;

/// The name of a way, the option of its unit, and the command before `apply`.
const WAYS: [(&str, &str, &str); 2] = [
    ("sent", "ImageFrom=podman", ":"),
    ("pushed", "", "podman push -q"),
];

/// Times three updates in each of the [`WAYS`]. `m1` builds the images, and runs no unit.
pub(crate) fn run(cluster: &Cluster) -> Result<()> {
    let (registry, laptop) = (
        ImageRegistry::start(&cluster.lab, false)?,
        cluster.machine("m1")?,
    );
    let address = ImageRegistry::address();
    registry.push(laptop, "base:1", "exec sleep 1000000", BASE_MIB)?;
    println!("\nSeconds for {LAYER_MIB} new MiB on {BASE_MIB} known ones, median / worst");
    let update = |(way, option, send), tag| {
        let image = format!("{address}/{way}:{tag}");
        laptop.write_file(
            "/root/image/Containerfile",
            format!("FROM {address}/base:1\nCOPY layer /\n"),
        )?;
        laptop.write_file(
            format!("/root/{way}/{way}.container"),
            format!(
                "[Container]\nImage={image}\nRunInit=true\n[X-Fleet]\n{option}\nGlobal=yes\n\
                 MachineMetadata=name=m2\nMachineMetadata=name=m3\nMachineMetadata=name=m4\n\
                 UpdateParallelism=3\nUpdateSettleSec=0\n"
            ),
        )?;
        run_script(
            laptop,
            &format!(
                "cd /root/image; head -c {LAYER_MIB}M /dev/urandom >layer; podman build -qt {image} . && sync"
            ),
        )?;
        run_script(
            laptop,
            &format!("{send} {image} && fleetctl apply /root/{way}"),
        )
    };
    for way in WAYS {
        update(way, 0)?;
    }
    let mut times = [Vec::new(), Vec::new()];
    for tag in 1..=3 {
        for (way, times) in WAYS.into_iter().zip(&mut times) {
            times.push(update(way, tag)?);
        }
    }
    for ((way, ..), times) in WAYS.iter().zip(&times) {
        println!("  {way:8}{}", median_and_worst(times));
    }
    let [sent, pushed] = times.map(median);
    println!("  {:8}{:.2} (at most 1)", "ratio", ratio(sent, pushed));
    Ok(())
}
