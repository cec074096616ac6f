//! Hosts as EC2 instances, with a fake of AWS.

mod deploy;
mod disaster;
mod fleet;
mod moto;
mod refresh;
mod scaling;
mod trust;
mod volumes;
