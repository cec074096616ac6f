//! Labels and platforms reach tasks and their steps.

use std::fs;

use super::{SLEEPS, Shop, assert_has};

#[test]
fn a_task_gets_the_labels_that_its_service_has_at_its_creation() {
    let shop = Shop::new(1);
    let value = r#"{{index .Service.Labels "com.docker.stack.namespace"}}-{{.Service.Labels.tier}}-{{.Node.Platform.OS}}"#;
    let web = format!(
        "{SLEEPS}, environment: {{A: '{value}'}}, deploy: {{labels: [tier=gold], update_config: {{monitor: 1s}}}}, \
         pre_start: [{{image: /bin/sh, command: ['-c', 'printenv A >{}']}}]",
        shop.path("step").display()
    );
    shop.write(&[("web", &web)], "");
    shop.stack(0, "deploy");
    let variable = || shop.stack(0, "exec web printenv A").stdout;
    assert_eq!(variable(), "shop-gold-linux\n");
    assert_eq!(
        fs::read_to_string(shop.path("step")).unwrap(),
        "shop-gold-linux\n"
    );
    assert_has(&shop.stack(0, "deploy").stdout, &["shop_web  unchanged"]);

    shop.cluster.ok(
        0,
        &[
            "service",
            "update",
            "--label-add=tier=tin",
            "--force",
            "shop_web",
        ],
    );
    assert_eq!(variable(), "shop-tin-linux\n");
}
