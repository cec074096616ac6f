//! Hosts as EC2 instances, with a fake of AWS.

mod balancer;
mod deploy;
mod disaster;
mod fleet;
mod hosts;
mod import;
mod laptop;
mod moto;
mod refresh;
mod roles;
mod scaling;
mod selftest;
mod trust;
mod volumes;
