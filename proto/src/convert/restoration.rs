//! Converts what the state and the log contain about restores.

use swarmlet_core::model::{AcmeAccount, Certificate, LostVolume, Restoration, Returning, Volume};

use super::field::{nested, record};
use crate::v1;

record!(Restoration {
    id,
    changes,
    volumes,
    account,
    blobs,
    stacks,
    certificates
});
record!(Returning { set, volumes });
record!(LostVolume { name; node = node_id });
nested!(AcmeAccount, Certificate, LostVolume, Returning, Volume);
