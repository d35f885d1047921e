//! The command line, and the binaries that it selects.

use std::fs;
use std::num::NonZeroU16;
use std::path::PathBuf;
use std::time::Duration;

use lexopt::prelude::{Long, ValueExt as _};

use crate::Result;

pub(crate) const USAGE: &str = "\
usage: cargo xtask soak --for DURATION [--chart] [--seed N] [--connections N] [--bin DIR] [--out DIR]
  --for DURATION   such as 2h; trends are judged from 8m on
  --chart          start from the Helm chart's default flags instead of etcd's defaults; needs helm
  --seed N         decides the requests and the disturbances (default: a new one)
  --connections N  new connections a second; more of them show a leak sooner (default: 40)
  --bin DIR        has etcd and etcdutl, and may have soakclient (default: they are built)
  --out DIR        a new or empty directory for the data, logs, samples and chart (default: one in target/soak)";

pub(crate) struct Options {
    pub(crate) duration: Duration,
    /// The default flags of the Helm chart; empty without `--chart`.
    pub(crate) chart_flags: Vec<String>,
    pub(crate) seed: u64,
    pub(crate) connections: u16,
    bin: Option<PathBuf>,
    pub(crate) out: PathBuf,
}

pub(crate) fn parse(mut parser: lexopt::Parser) -> std::result::Result<Options, lexopt::Error> {
    let fresh = fastrand::u32(..);
    let mut options = Options {
        duration: Duration::ZERO,
        chart_flags: Vec::new(),
        seed: fresh.into(),
        connections: 40,
        bin: None,
        out: harness::target_dir().join(format!("soak/{fresh}")),
    };
    while let Some(argument) = parser.next()? {
        match argument {
            Long("for") => {
                let nanos = parser.value()?.parse_with(gotext::parse_duration)?;
                options.duration = Duration::from_nanos(nanos.try_into().unwrap_or_default());
            }
            Long("chart") => options.chart_flags = harness::chart::default_flags()?,
            Long("seed") => options.seed = parser.value()?.parse()?,
            Long("connections") => {
                options.connections = NonZeroU16::new(parser.value()?.parse()?)
                    .ok_or("--connections must be at least 1")?
                    .get();
            }
            Long("bin") => options.bin = Some(parser.value()?.into()),
            Long("out") => options.out = parser.value()?.into(),
            _ => return Err(argument.unexpected()),
        }
    }
    if options.duration.is_zero() {
        return Err("give a positive duration, such as --for 2h".into());
    }
    Ok(options)
}

impl Options {
    pub(crate) fn has_chart(&self) -> bool {
        !self.chart_flags.is_empty()
    }

    pub(crate) fn create_out(&self) -> Result {
        let out = self.out.display();
        fs::create_dir_all(&self.out).map_err(|err| format!("{out}: {err}"))?;
        if fs::read_dir(&self.out)?.next().is_some() {
            return Err(format!("{out} is not empty; remove it, or give another --out").into());
        }
        Ok(())
    }
}

pub(crate) struct Binaries {
    pub(crate) etcd: PathBuf,
    pub(crate) etcdutl: PathBuf,
    pub(crate) client: PathBuf,
}

impl Binaries {
    /// Takes the binaries from `--bin`, or builds them.
    pub(crate) fn find(options: &Options) -> Result<Self> {
        let etcd = match &options.bin {
            Some(bin) => bin.join("etcd"),
            None => harness::our_binary(None)?,
        };
        let etcdutl = harness::our_tool("etcdutl", &etcd, options.bin.is_some())?;
        if let Some(missing) = [&etcd, &etcdutl].into_iter().find(|path| !path.is_file()) {
            return Err(format!("{} is missing; correct --bin", missing.display()).into());
        }
        let mut client = etcd.with_file_name("soakclient");
        if !client.exists() {
            client = harness::tools::folders()?.build("go", "soakclient", "./cmd/soakclient")?;
        }
        Ok(Self { etcd, etcdutl, client })
    }
}
