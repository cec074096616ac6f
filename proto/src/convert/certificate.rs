//! Converts the certificates of published names.

use swarmlet_core::model::{
    AcmeAccount, AcmeAuthority, AcmeFailure, AcmeOrder, Certificate, IssuedCertificate,
};

use super::field::{nested, record};
use crate::v1;

record!(AcmeAuthority { directory, roots });
record!(AcmeAccount {
    version,
    authority,
    key
});
record!(Certificate {
    name,
    version,
    issued,
    order,
    failure,
    prefers_http
});
record!(IssuedCertificate {
    pem, directory;
    not_before = not_before_ms, not_after = not_after_ms, obtained_at = obtained_at_ms,
    renew_at = renew_at_ms, ask_at = ask_at_ms
});
record!(AcmeOrder {
    url,
    key,
    challenge,
    key_authorization,
    shown
});
record!(AcmeFailure { reason, refusals, interruptions; retry_at = retry_at_ms });
nested!(AcmeAuthority, IssuedCertificate, AcmeOrder, AcmeFailure);
