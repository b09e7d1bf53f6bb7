// Package schemas exchanges records with the three serializers of confluent-kafka, through a real server and an imitated
// schema registry.
package schemas

import (
	"encoding/json"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/payload/schema/registrytest"
	"github.com/trunkline-mq/trunkline/server/test/harness"
)

func TestMain(m *testing.M) { os.Exit(harness.Main(m)) }

// records has the JSON of the values in serializers.py.
var records = []struct{ topic, flags, key, value string }{
	{"avro", "", `"AP8ga2V5"`, `{"id":9223372036854775807,"customer":{"name":"änna <&>"},"at":"2026-01-31T14:30:00.123456Z",
		"day":"1969-12-31","time":"23:59:59.999","uuid":"00000000-0000-0000-0000-000000000001",
		"price":"-12345678901234567890123456.70","rates":[5e-324,"Infinity"],"notes":{"a":"x","b":{"bytes":"/w=="}},"state":"PAID"}`},
	{"protobuf", "--schema-message shop.Events.Order", `{"id":"-9223372036854775808"}`, `{"order_id":"18446744073709551615",
		"customer":{"name":"änna <&>"},"at":"2026-01-31T14:30:00.123456Z","price":"-12345678901234567890123456.70",
		"fee":{"currency_code":"EUR","units":"3","nanos":0},"rates":[5e-324,"Infinity"],"paid":false,"counts":{"a":-1}}`},
	{"json", "", `"k1"`, `{"id":18446744073709551615,"customer":{"name":"änna <&>"}}`},
}

func TestRecordsRoundTripWithConfluentKafka(t *testing.T) {
	registry := httptest.NewServer(registrytest.New())
	defer registry.Close()
	server := harness.Start(t, "--kafka", harness.FreeAddress(t))
	console := harness.NewConsole(t, server.Client)
	testdata, err := filepath.Abs("testdata")
	if err != nil {
		t.Fatal(err)
	}
	console.Set("PYTHON", installPython(t))
	console.Set("TESTDATA", testdata)
	console.Set("KAFKA", server.Kafka)
	console.Set("REGISTRY", registry.URL)
	run := func(command string) string {
		t.Helper()
		out, code := console.Run(t, command)
		if code != "0" {
			t.Fatalf("%s: exit code %s\n%s", command, code, out)
		}
		return out
	}
	exchange(t, console, run, "prefix")
	exchange(t, console, run, "header")
}

// exchange names the schemas in a place, which is prefix or header.
func exchange(t *testing.T, console *harness.Console, run func(string) string, place string) {
	flags := ""
	if place == "header" {
		flags = " --schema-in-header --key-schema-in-header"
	}
	for _, r := range records {
		run("trunkline topic create " + r.topic + "-" + place + " --partitions 1")
	}
	run(`"$PYTHON" "$TESTDATA/serializers.py" produce $KAFKA $REGISTRY ` + place)
	for _, r := range records {
		console.Set("TOPIC", r.topic+"-"+place)
		console.Set("KEY", r.key)
		console.Set("VALUE", r.value)
		const get = "trunkline get $TOPIC --decode --schema-registry $REGISTRY"
		fields, _ := parse(t, run(get+" --json")).(map[string]any)
		got := []any{fields["key_decoded"], fields["value_decoded"], parse(t, run(get))}
		if want := []any{parse(t, r.key), parse(t, r.value), parse(t, r.value)}; !reflect.DeepEqual(got, want) {
			t.Errorf("%s:\ngot  %v\nwant %v", r.topic, got, want)
		}
		run(`trunkline pub $TOPIC "$VALUE" --schema $TOPIC-value --key "$KEY" --key-schema $TOPIC-key --schema-registry $REGISTRY ` + r.flags + flags)
	}
	run(`"$PYTHON" "$TESTDATA/serializers.py" check $KAFKA $REGISTRY ` + place)
}

// installPython makes a separate environment, so that make lint does not have to install the serializers' dependencies.
func installPython(t *testing.T) string {
	dir := t.TempDir()
	python := filepath.Join(dir, "bin", "python3")
	for _, args := range [][]string{
		{"python3", "-m", "venv", dir},
		{python, "-m", "pip", "install", "-q", "--no-compile", "--only-binary", ":all:", "-r", "testdata/requirements.txt"},
	} {
		if out, err := exec.CommandContext(t.Context(), args[0], args[1:]...).CombinedOutput(); err != nil {
			harness.Missing(t, "the test needs Python with venv, and a package index for pip: %v\n%s", err, out)
		}
	}
	return python
}

// parse keeps all digits of the numbers.
func parse(t *testing.T, text string) (value any) {
	t.Helper()
	decoder := json.NewDecoder(strings.NewReader(text))
	decoder.UseNumber()
	if err := decoder.Decode(&value); err != nil {
		t.Fatalf("%v: %s", err, text)
	}
	return value
}
