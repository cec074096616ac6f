use serde_json::json;

use super::*;

#[track_caller]
fn check(source: &str, expected: Result<&str, &str>) {
    let mut docker = json!({
        "Spec": {"Name": "web shop", "Labels": {"team": "a"}, "Mode": {"Global": {}}, "Env": ["A=1", "B=2"], "Ports": [{"Target": 80}]},
        "Version": {"Index": 7}, "CreatedAt": "2026-11-23T03:20:10.120Z", "UpdatedAt": "2026-11-23T03:20:10.000Z",
        "Delay": 90_000_000_000_u64,
    });
    let fields = json!({
        "UpdateStatus": {"State": ""},
        "Spec": {"User": "", "Args": [""], "Mode": {"Replicated": {"Replicas": 0}}, "Ports": [{"Published": 0}]},
    });
    let own = json!({"Version": 7, "Spec": {"DrainTimeout": 10, "Ports": [{"Route": "/api"}]}});
    let template = Template::new(source).unwrap();
    template.fill(&mut docker, &fields);
    let found = template
        .line(docker, &own)
        .map_err(|error| error.to_string());
    assert_eq!(
        found,
        expected
            .map(|line| format!("{line}\n"))
            .map_err(str::to_owned)
    );
}

#[test]
fn absent_fields_of_dockers_types_have_their_zero_values() {
    check(
        "{{if .UpdateStatus}}{{.UpdateStatus.State}}{{else}}deployed{{end}}",
        Ok("deployed"),
    );
    check(
        "[{{.Spec.User}}] {{len .Spec.Args}} {{range .Spec.Ports}}{{.Published}}{{end}}",
        Ok("[] 0 0"),
    );
    check(
        "{{if .Spec.Mode.Global}}global{{end}}{{if .Spec.Mode.Replicated}}replicated{{end}}",
        Ok("global"),
    );
    check(
        "{{if .Spec.Mode.Replicated}}{{end}}{{json .Spec.Mode}}",
        Ok(r#"{"Global":{}}"#),
    );
    check(
        r#"{{.Spec.Labels.team}} {{.Spec.Labels.zone}} [{{index .Spec.Labels "a.b"}}]"#,
        Ok("a <no value> []"),
    );
}

#[test]
fn times_and_durations_print_as_in_go() {
    check(
        "{{.CreatedAt}}, {{.UpdatedAt}}, {{.Delay}}",
        Ok("2026-11-23 03:20:10.12 +0000 UTC, 2026-11-23 03:20:10 +0000 UTC, 1m30s"),
    );
    check("{{json .CreatedAt}}", Ok(r#""2026-11-23T03:20:10.120Z""#));
    check("{{gt .Delay 0}}", Ok("true"));
}

#[test]
fn own_fields_stand_next_to_dockers() {
    check("{{.Version.Index}} {{.Spec.DrainTimeout}}", Ok("7 10"));
    check("{{range .Spec.Ports}}{{.Route}}{{end}}", Ok("/api"));
}

#[test]
fn a_misspelt_field_is_an_error() {
    check(
        "{{.Name}}",
        Err(
            "invalid --format: there is no field Name: run the command without --format to see the fields",
        ),
    );
    assert!(Template::new("{{.Name").is_err());
}

#[test]
fn functions_are_dockers() {
    check(
        r#"{{join .Spec.Env ","}} {{index (split (index .Spec.Env 1) "=") 1}}"#,
        Ok("A=1,B=2 2"),
    );
    check(
        "{{title .Spec.Name}}|{{upper .Spec.Name}}|{{truncate .Spec.Name 3}}|{{pad .Spec.Name 1 2}}|",
        Ok("Web Shop|WEB SHOP|web| web shop  |"),
    );
}

#[test]
fn a_table_has_headers_and_dockers_columns() {
    let row = |name, state| json!({"Name": name, "DesiredState": state, "TLSStatus": "Ready", LABELS: {"team": "a"}});
    let rows = || vec![row("a-long-task-name.1", "Running"), row("b", "Shutdown")];
    let text = |source| Template::new(source).unwrap().rows(rows(), header).unwrap();
    assert_eq!(
        text(r#"table {{.Name}}\t{{lower .DesiredState}}\t{{.Label "team"}}\t{{.TLSStatus}}"#),
        "NAME                 DESIRED STATE   TEAM      TLS STATUS\n\
         a-long-task-name.1   running         a         Ready\n\
         b                    shutdown        a         Ready\n"
    );
    assert_eq!(
        text(r"{{.Name}}\t{{.DesiredState}}"),
        "a-long-task-name.1\tRunning\nb\tShutdown\n"
    );
    assert!(!text("{{json .}}").contains(LABELS));
}
