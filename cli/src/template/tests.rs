use serde_json::json;

use super::*;

#[track_caller]
fn check(source: &str, expected: Result<&str, &str>) {
    let docker = json!({
        "Spec": {"Name": "web shop", "Labels": {"team": "a"}, "Mode": {"Global": {}}, "Env": ["A=1", "B=2"], "Ports": [{"Target": 80}]},
        "Version": {"Index": 7}, "CreatedAt": "2026-11-23T03:20:10.120Z", "UpdatedAt": "2026-11-23T03:20:10.000Z",
        "Delay": 90_000_000_000_u64, "Monitor": 0, "StopGracePeriod": 0, "Labels": {}, "Data": "aGk=",
        "StartedAt": "2026-11-03T15:04:09.120Z",
    });
    let fields = json!({
        "UpdateStatus": {"State": ""},
        "Spec": {"User": "", "Args": [""], "Mode": {"Replicated": {"Replicas": 0}}, "Ports": [{"Published": 0}]},
    });
    let own = json!({"Version": 7, "Spec": {"DrainTimeout": 10, "Ports": [{"Route": "/api"}]}});
    let template = Template::new(source).unwrap();
    let found = template
        .line(&docker, &fields, &own)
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
    check("{{json .CreatedAt}}", Ok(r#""2026-11-23T03:20:10.12Z""#));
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
    let rows = [row("a-long-task-name.1", "Running"), row("b", "Shutdown")]
        .map(|row| (row, json!({"Slot": 1})));
    let text = |source| Template::new(source).unwrap().rows(&rows, header).unwrap();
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
    assert_eq!(
        text(r#"{{.Slot}} .Label {{$.Label "team"}} {{json .}}"#)
            .lines()
            .last(),
        Some(r#"1 .Label a {"DesiredState":"Shutdown","Name":"b","TLSStatus":"Ready"}"#)
    );
}

#[test]
fn naming_a_key_does_not_add_it() {
    check(
        "{{len .Labels}} {{.Labels}} {{.Labels.r}}{{if .Labels}}!{{end}}{{range .Labels}}!{{end}}",
        Ok("0 map[] <no value>"),
    );
    check(
        "{{with $all := .Spec.Labels}}{{.x}} {{$all.y}} {{.}}{{end}}",
        Ok("<no value> <no value> map[team:a]"),
    );
    check(
        "{{range .Spec.Ports}}{{.Published}} {{json .}}{{end}} {{.Spec.DrainTimeout}} {{len .Spec}}",
        Ok(r#"0 {"Target":80} 10 5"#),
    );
}

#[test]
fn a_function_does_not_change_other_values() {
    check(
        "{{if eq 1 1}}{{.Delay}} {{.UpdatedAt}}{{end}}",
        Ok("1m30s 2026-11-23 03:20:10 +0000 UTC"),
    );
    check(
        r#"{{json .Delay}} {{printf "%d %8v %[1]s" .Delay .Delay}} {{print .Delay 1}}"#,
        Ok("90000000000 90000000000    1m30s 1m30s 1m30s 1"),
    );
    check(
        r#"{{json .Data}} {{printf "%s" .Data}}"#,
        Ok(r#""aGk=" hi"#),
    );
    check(
        "{{or .Monitor .Delay}} {{or .StopGracePeriod .Delay}}",
        Ok("1m30s 0s"),
    );
}

/// Docker 28.2 prints the same values.
#[test]
fn times_and_durations_have_methods() {
    check(
        "{{with .CreatedAt}}{{.Year}} {{.Month}} {{.Day}} {{.Hour}} {{.Minute}} {{.Second}}{{end}}",
        Ok("2026 November 23 3 20 10"),
    );
    let rows = ["2026-11-23T03:20:10.120Z", "2 days ago"]
        .map(|time| (json!({"CreatedAt": time}), json!({})));
    let listed = Template::new("{{.CreatedAt}}")
        .unwrap()
        .rows(&rows, header)
        .unwrap();
    assert_eq!(listed, "2026-11-23 03:20:10.12 +0000 UTC\n2 days ago\n");
    check(
        "{{with .StartedAt}}{{.Unix}} {{.UTC.UnixMilli}} {{.Sub $.UpdatedAt}} {{.Before $.UpdatedAt}}{{end}}",
        Ok("1793718249 1793718249120 -468h16m0.88s true"),
    );
    check(
        "{{.Delay.Seconds}} {{.Delay.Hours}} {{.Delay.Milliseconds}}",
        Ok("90 0.025 90000"),
    );
    check(r#"{{"05.999" | .UpdatedAt.Format}}"#, Ok("10"));
    for (layout, expected) in [
        ("2006-01-02T15:04:05Z07:00", "2026-11-03T15:04:09Z"),
        ("Mon Jan _2 3:4:5 PM pm MST", "Tue Nov  3 3:4:9 PM pm UTC"),
        ("Monday January 2 1 03 002", "Tuesday November 3 11 03 307"),
        ("05.000 05,999999 -0700 -07:00", "09.120 09,12 +0000 +00:00"),
        ("_2006 Month Janet 02.01.06", "_2026 Month Janet 03.11.26"),
    ] {
        check(
            &format!("{{{{.StartedAt.Format {layout:?}}}}}"),
            Ok(expected),
        );
    }
}

#[test]
fn times_also_work_as_texts() {
    check(
        r#"{{truncate .CreatedAt 16}} {{upper .Delay}} {{eq .CreatedAt "2026-11-23T03:20:10.120Z"}} {{lt .UpdatedAt .CreatedAt}}"#,
        Ok("2026-11-23 03:20 1M30S true true"),
    );
}

#[test]
fn the_language_is_that_of_the_library() {
    for source in [
        " {{/* nothing */}} ",
        "{{$a := 1}}{{if $a := 2}}{{$a}}{{end}}{{$a}}{{range 3}}{{$a = .}}{{end}}{{$a}}",
        "{{range $n := 9}}{{if eq $n 1 2}}{{continue}}{{else if ge . 5}}{{break}}{{end}}{{.}}{{end}}",
        "{{range 0}}a{{else}}b{{end}} {{- with 0}}c{{else with 7}}{{.}}{{end}}",
        r#"{{define "a"}}[{{$}}]{{end}}{{template "a" 1}}{{block "b" 2}}{{.}}{{end}}"#,
        r#"{{and 0 (len 1)}} {{or "" 2 (len 1)}} {{3 | and 1}} {{not 0}} {{ne true false}} {{le 1.5 2.5}} {{eq nil 1}}"#,
        r#"{{print 1 2 "a" 3 nil}} {{println 1 "a"}} {{slice "abcd" 1 3}} {{index "a" 0}} {{len "é"}}"#,
        r#"{{html "<"}} {{js "'"}} {{urlquery "a b&"}}"#,
        r#"{{printf "%-4s|%05.1f|%*d|%%|%q|%t|%x|%s" "a" 1.25 -3 7 "b" true 255}} {{printf "%d" 1 "a"}}"#,
    ] {
        check(
            source,
            Ok(&gotmpl::execute(source, &gotmpl::Value::Nil).unwrap()),
        );
    }
    check(
        "{{range $key, $value := .Spec.Labels}}{{$key}}={{$value}}{{end}} {{range $at, $_ := slice .Spec.Env 1}}{{$at}}{{.}}{{end}}",
        Ok("team=a 0B=2"),
    );
}

#[test]
fn every_way_to_grow_has_a_limit() {
    let text = "the template makes a text of more than 4 MiB";
    let steps = "the template takes more than 1000000 steps";
    let width = "a width or precision of printf is above 10000";
    let depth = "the template nests more than 200 blocks";
    for (source, limit) in [
        ("{{range 40}}{{$a = print $a $a $a $a $a}}{{end}}", text),
        ("{{range 60}}{{$a = json $a}}{{end}}", text),
        (r#"{{join (split $a "") $a}}"#, text),
        (r#"{{printf (join (split $a "") "%[1]s") $a}}"#, text),
        (r#"{{printf "%999999999999999999999d" 1}}"#, width),
        (r#"{{printf "%.*f" 10001 1.0}}"#, width),
        ("{{range 1000}}{{$a}}{{end}}", text),
        ("{{range 9999}}{{range 9999}}{{end}}{{end}}", steps),
        ("{{range 9999}}{{$b := eq $a $a}}{{end}}", steps),
        (
            r#"{{define "a"}}{{template "a"}}{{end}}{{template "a"}}"#,
            depth,
        ),
        (
            r#"{{define "a"}}{{with .}}{{template "a" slice . 1}}{{template "a" slice . 1}}{{end}}{{end}}{{template "a" slice $a 0 60}}"#,
            steps,
        ),
    ] {
        check(
            &(r#"{{$a := printf "%10000d" 1}}"#.to_owned() + source),
            Err(&format!(
                "invalid --format: {limit}: simplify the template, or use --format json"
            )),
        );
    }
    let chain = |count| ["{{if 0}}", &"{{else if 0}}".repeat(count), "{{end}}"].concat();
    assert!(Template::new(&chain(200)).is_ok());
    assert!(Template::new(&chain(201)).is_err());
    assert!(Template::new(&"a".repeat(65_536)).is_ok());
    assert!(Template::new(&"a".repeat(65_537)).is_err());
}

#[test]
fn the_rows_and_the_padding_of_a_list_share_a_limit() {
    let rows = vec![(json!({}), json!({})); 100];
    for source in [
        "{{range 20000}}{{end}}",
        r#"table {{printf "%10000d" 1}}{{range 100}}\t\n{{end}}"#,
    ] {
        let error = Template::new(source)
            .unwrap()
            .rows(&rows, header)
            .unwrap_err();
        assert_eq!(
            error.to_string(),
            "invalid --format: the template takes more than 1100000 steps: simplify the template, or use --format json"
        );
    }
}
