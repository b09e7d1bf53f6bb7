package bridge

import (
	"strings"
	"testing"
)

func TestImportTemplates(t *testing.T) {
	header := func(name string) string { return map[string]string{"Device": "d 1", "Dots": ".a..b."}[name] }
	for _, c := range []struct {
		name, pattern, to, subject, want string
	}{
		{"fixed", "a.*", "orders", "a.b", "orders"},
		{"subject", "", "in.{subject}", "a.b", "in.a.b"},
		{"first wildcard", "sensors.*.temp", "{1}", "sensors.kitchen.temp", "kitchen"},
		{"second wildcard", "*.x.*", "{2}-{1}", "a.x.b", "b-a"},
		{"rest", "eu.>", "{1}", "eu.de.berlin", "de.berlin"},
		{"header with a character that topics cannot have", "", "{header.Device}", "a", "d_1"},
		{"header with empty tokens", "", "x.{header.Dots}", "a", "x._a._b_"},
		{"missing header", "", "x.{header.None}", "a", "x._"},
		{"subject with other characters", "*", "{1}", "ä$", "___"},
	} {
		t.Run(c.name, func(t *testing.T) {
			template, err := (&Import{Subject: c.pattern, To: c.to}).Topic()
			if err != nil {
				t.Fatal(err)
			}
			if got := string(template.Expand(nil, Values{Subject: c.subject, Header: header})); got != c.want {
				t.Errorf("got %q, want %q", got, c.want)
			}
		})
	}
}

func TestKeyTemplateKeepsAllCharacters(t *testing.T) {
	key, err := (&Import{Key: "{header.K}"}).KeyTemplate()
	if err != nil {
		t.Fatal(err)
	}
	if got := string(key.Expand(nil, Values{Header: func(string) string { return ".a *" }})); got != ".a *" {
		t.Errorf("got %q", got)
	}
}

func TestExportTemplate(t *testing.T) {
	subject, err := (&Export{Subject: "{topic}.{partition}.{key}.{header.H}"}).SubjectTemplate()
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct{ name, key, want string }{
		{"plain", "anna", "orders.2.anna._"},
		{"no key", "", "orders.2._._"},
		{"a key with tokens", "eu.anna", "orders.2.eu.anna._"},
		{"a key with wildcards and blanks", "* >", "orders.2.___._"},
	} {
		t.Run(c.name, func(t *testing.T) {
			if got := string(subject.Expand(nil, Values{Topic: "orders", Partition: 2, Key: []byte(c.key)})); got != c.want {
				t.Errorf("got %q, want %q", got, c.want)
			}
		})
	}
}

// group is a bridge with more keys, as YAML decodes it.
func group(more map[string]any) []any {
	all := map[string]any{"name": "house", "nats": "nats://n:4222", "import": []any{map[string]any{"stream": "S", "to": "t"}}}
	for key, value := range more {
		if all[key] = value; value == nil {
			delete(all, key)
		}
	}
	return []any{all}
}

func TestParseRejectsInvalidConfig(t *testing.T) {
	imports := func(in ...any) []any { return group(map[string]any{"import": in}) }
	exports := func(out ...any) []any { return group(map[string]any{"export": out}) }
	type m = map[string]any
	for _, c := range []struct {
		name  string
		value any
		want  string // empty: no fault
	}{
		{"good", group(nil), ""},
		{"no list", m{}, "is not a list"},
		{"unknown option", group(m{"imports": []any{}}), "unknown option imports"},
		{"key with its value", group(m{"password:secret": ""}), "unknown option password:…"},
		{"rest of a password", []any{m{"password": "a", "secret": nil}}, "a text with a comma in quotes"},
		{"no value", []any{m{"name": "b", "tls": nil}}, "b: has an option without a value"},
		{"empty item", group(m{"import": []any{nil}}), "import has an empty item"},
		{"TLS as a boolean", group(m{"tls": true}), "tls is not a mapping of options"},
		{"key that is no text", group(m{"tls": map[any]any{1: "secret"}}), "tls is not a mapping of options"},
		{"option in two spellings", group(m{"token": "secret", "Token": "secret"}), "unknown option Token"},
		{"password as a list", group(m{"password": []any{"secret"}}), "password is not a text"},
		{"password as a fraction", group(m{"password": 1e3}), "password is not a text"},
		{"bad name", group(m{"name": "My House"}), "a name has 1 to 24"},
		{"no nats", group(m{"nats": nil}), "nats is missing"},
		{"bad URL hides its password", group(m{"nats": "http://u:secret@n"}), "nats is not a URL"},
		{"number as a text", group(m{"token": 5}), "token is not a text in YAML; write it in quotes"},
		{"template without quotes", imports(m{"subject": "*", "to": "t", "key": map[any]any{1: nil}}), "key is not a text in YAML; write it in quotes"},
		{"domain as a subject", group(m{"domain": "$JS.hub.API"}), "not a valid JetStream domain"},
		{"import into the dead letters", group(m{"dead_letter": "t"}), "import 1: to is the dead-letter topic"},
		{"two servers", group(m{"server": "a:1", "server_file": "f"}), "server and server_file are mutually exclusive"},
		{"two seeds", group(m{"nkey": "f", "nkey_text": "S"}), "nkey_text and nkey are mutually exclusive"},
		{"a URL as a file", group(m{"server_file": "tls://me:pw@a:1"}), "server_file is a URL"},
		{"two ways to log in", group(m{"token": "t", "creds": "f"}), "are mutually exclusive"},
		{"user without password", group(m{"user": "u"}), "belong together"},
		{"certificate without key", group(m{"tls": m{"cert": "c"}}), "tls: cert and key"},
		{"nothing to copy", group(m{"import": nil}), "nothing to copy"},
		{"two bridges of one name", append(group(nil), group(nil)...), "is there twice"},
		{"import of nothing", imports(m{"to": "t"}), "import 1: it has neither stream nor subject"},
		{"subject as stream", imports(m{"stream": "a.>", "to": "t"}), "not a valid stream name"},
		{"no subject", imports(m{"subject": "a..b", "to": "t"}), "not a subject"},
		{"import to nowhere", imports(m{"stream": "S"}), "to is missing"},
		{"bad topic", imports(m{"stream": "S", "to": "a b"}), "a character that is not allowed"},
		{"brace", imports(m{"stream": "S", "to": "{1"}), "a brace without its counterpart"},
		{"unknown field", imports(m{"stream": "S", "to": "{key}"}), "there is no field {key}; there are {subject}"},
		{"missing wildcard", imports(m{"subject": "a.*", "to": "{2}"}), "subject has 1 wildcards"},
		{"start of a subject", imports(m{"subject": "a", "to": "t", "start": "latest"}), "core subjects have no history"},
		{"other start", imports(m{"stream": "S", "to": "t", "start": "now"}), "neither earliest nor latest"},
		{"import twice", imports(m{"stream": "S", "to": "t"}, m{"stream": "S", "to": "u"}), "import 2: S is imported twice"},
		{"import twice by two consumers", imports(m{"stream": "S", "to": "t"}, m{"stream": "S", "to": "u", "consumer": "c"}), ""},
		{"export of nothing", exports(m{"subject": "s"}), "export 1: topic is missing"},
		{"export of a pattern", exports(m{"topic": "eu.>", "subject": "{topic}"}), ""},
		{"export to nowhere", exports(m{"topic": "t"}), "subject is missing"},
		{"export to a pattern", exports(m{"topic": "t", "subject": "a.*"}), "not a subject to publish to"},
		{"jetstream as a text", exports(m{"topic": "t", "subject": "a", "jetstream": "yes"}), "export 1: jetstream expected type 'bool'"},
		{"export twice", exports(m{"topic": "t", "subject": "a"}, m{"topic": "t", "subject": "b"}), "export 2: topic t is exported twice"},
	} {
		t.Run(c.name, func(t *testing.T) {
			_, err := Parse(c.value)
			switch {
			case c.want == "" && err != nil:
				t.Error(err)
			case c.want != "" && (err == nil || !strings.Contains(err.Error(), c.want) || strings.Contains(err.Error(), "secret")):
				t.Errorf("got %v, want %q", err, c.want)
			}
		})
	}
}

func TestRedactedHidesCredentials(t *testing.T) {
	for _, password := range []string{"X,X", "X@X", "1/X", "1#X", "X?X", "X%X", "X@X,X,X"} {
		if got := Redacted("nats://u:" + password + "@a:1"); strings.Contains(got, "X") || !strings.HasSuffix(got, "a:1") {
			t.Errorf("%s: %s", password, got)
		}
	}
	if got := Redacted("nats://u:p@a:1, token@b:2,tls://c"); got != "nats://a:1,b:2,tls://c" {
		t.Error(got)
	}
}

func TestStatusIsThatOfTheWorstFlow(t *testing.T) {
	s := Status{Flows: []Flow{{State: StateRunning}, {State: StateWaiting, From: "a", To: "b", Error: "away"}, {State: StateStarting}}}
	if s.Sum(); s.State != StateWaiting || s.Error != "a → b: away" {
		t.Errorf("%+v", s)
	}
}

func TestCheckFilesRepeatsNoSecret(t *testing.T) {
	secret := strings.Repeat("X", 56)
	for _, text := range []string{"SU" + secret, "-----BEGIN NATS USER JWT----- " + secret, "eyJ" + secret + ".a.b"} {
		for _, c := range []Config{{NKey: text}, {Creds: text}, {TLS: &TLS{Key: text}}} {
			if err := c.CheckFiles(); err == nil || strings.Contains(err.Error(), "XX") {
				t.Errorf("%s: %v", text, err)
			}
		}
	}
	named := Config{NKey: "/keys/UASU" + secret[:52] + ".nk"}
	if err := named.CheckFiles(); err != nil {
		t.Error(err)
	}
}
