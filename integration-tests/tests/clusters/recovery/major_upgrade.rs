//! An update whose image cannot read the old files, and works once a dump is restored.

use anyhow::{Result, ensure};

use super::shop::{IMAGE, POSTGRES, Shop};

#[test]
fn the_advice_from_before_a_restore_keeps_the_database_up() -> Result<()> {
    let shop = Shop::new(&POSTGRES)?;
    // Like a database, each version writes its number into an empty volume, and refuses any other number.
    let deploy = |version: u8| {
        format!(
            r#"cat >db.yaml <<END
services:
  db:
    image: db:{version}
    command: [sh, -c, "test -e /data/v || echo {version} >/data/v; grep {version} /data/v && exec redis-server --dir /data"]
    volumes: ["data:/data"]
volumes: {{data: {{}}}}
END
            swarmlet stack deploy --no-resolve-image -c db.yaml shop"#
        )
    };
    shop.ok(&format!("swarmlet init --advertise-addr 10.0.0.1; docker tag {IMAGE} db:15; docker tag {IMAGE} db:17"))?;
    shop.ok(&deploy(15))?;
    shop.ok("swarmlet volume backup shop_data rows --dump 'seq 9000' --load 'cat >/data/rows'")?;
    let advice = "swarmlet stack rollback --if-failed shop";
    shop.refused(&deploy(17), advice)?;
    for command in ["volume restore --yes shop_data rows", "stack services shop"] {
        let said = shop.ok(&format!("swarmlet {command} 2>&1"))?;
        ensure!(
            said.contains("to finish the update") && !said.contains("rollback"),
            "{said}"
        );
    }
    let said = shop.ok("swarmlet doctor 2>&1 || true")?;
    ensure!(!said.contains("rollback"), "{said}");
    for command in [advice, "swarmlet service rollback shop_db"] {
        shop.refused(command, "was restored")?;
    }
    shop.ok(&deploy(17))?;
    shop.ok(advice)?;
    shop.refused("swarmlet stack rollback shop", "was restored")?;
    shop.ok("swarmlet exec shop_db grep -x 9000 /data/rows")
        .map(drop)
}
