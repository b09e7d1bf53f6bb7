package config

import (
	"fmt"
	"io"
	"strings"

	"github.com/spf13/pflag"
)

// options holds the flags that are not configuration keys.
type options struct {
	recover       *bool
	lost          *[]int32
	file          *string
	test, version *bool
	nats          *bool
	ephemeral     *bool
	readyFile     *string
}

// flagSet declares the flags of the server. Their values are texts, read by their keys, so that a fault in one reads
// the same wherever it comes from.
func (l *loader) flagSet() (*pflag.FlagSet, options) {
	f := pflag.NewFlagSet("trunkline-server", pflag.ContinueOnError)
	f.SetOutput(io.Discard)
	f.Usage = func() {}
	f.SortFlags = false
	opt := options{
		file: f.StringP("config", "c", "", "read this configuration `FILE`"),
		test: f.BoolP("test", "t", false, "check the configuration and exit"),
		nats: f.Bool("nats", false, "replace a nats-server: the default ports are 4222 and 8222"),

		version: f.Bool("version", false, "print the version and exit"),
	}
	opt.ephemeral = f.Bool("ephemeral", false,
		"run a throw-away server for tests: it never syncs, acknowledges with page, and without --data deletes its data when it stops")
	opt.readyFile = f.String("ready-file", "", "when the server is ready, write its addresses as JSON to this `FILE`; - is standard output")
	opt.recover = f.Bool("recover-metadata", false,
		"rebuild a new, empty or outdated metadata store from the data directories; start all brokers with this flag, which counts for one start")
	opt.lost = f.Int32Slice("lost-brokers", nil,
		"with --recover-metadata: do not wait for the brokers with these `IDS`, and reject their directories from then on")
	f.Lookup("lost-brokers").DefValue = ""
	for _, k := range l.keys {
		if k.flag != "" {
			value := &flagValue{text: strings.Trim(fmt.Sprint(k.def), "[]"), word: placeholders()[k.flag], isRepeatable: k.name == insecureKey}
			f.Var(value, k.flag, k.effect)
		}
	}
	return f, opt
}

// natsDefaults returns the defaults that --nats changes.
func natsDefaults() map[string]string {
	return map[string]string{"listen": "127.0.0.1:4222", "http": "127.0.0.1:8222"}
}

// placeholders returns the word for each flag's value in the help.
func placeholders() map[string]string {
	return map[string]string{"data": "DIR", "listen": "HOST:PORT", "http": "HOST:PORT", "advertise": "HOST:PORT", "broker-id": "N",
		"kafka": "HOST:PORT", "websocket": "HOST:PORT", "rack": "NAME", "metadata": "NAME",
		"zookeeper": "HOST:PORT,...", "etcd": "HOST:PORT,...", "voters": "HOST:PORT,...", insecureKey: "RISK,..."}
}

// flagValue is a flag's text as it was given; a word is shown in place of a type.
type flagValue struct {
	text, word   string
	isRepeatable bool // each use of the flag adds to a list
}

func (v *flagValue) String() string { return v.text }
func (v *flagValue) Type() string   { return v.word }

func (v *flagValue) Set(s string) error {
	if v.isRepeatable && v.text != "" && s != "" {
		s = v.text + "," + s
	}
	v.text = withoutCR(s)
	return nil
}

// Usage returns the text of --help.
func Usage() string {
	l := &loader{keys: keys()}
	f, _ := l.flagSet()
	return `trunkline-server runs a broker.

Usage:
  trunkline-server [flags]                          runs the server
  trunkline-server config show [--origin] [flags]   prints the effective configuration
  trunkline-server bridge [flags]                   runs only the bridges to NATS servers
  trunkline-server mirror check [NAME] [flags]      reports what the mirrors would copy
  trunkline-server health [flags]                   exits with 0 if the server with this configuration is ready

Flags:
` + f.FlagUsagesWrapped(110) + `
Flags override environment variables, which override the configuration file. The environment variable for an option is
TRUNKLINE_ plus its name in uppercase, with _ for each dot: TRUNKLINE_LIMITS_PAYLOAD=2MiB. Without -c, the server reads
$TRUNKLINE_CONFIG, or the first of ./trunkline.yaml, $XDG_CONFIG_HOME/trunkline/trunkline.yaml and
/etc/trunkline/trunkline.yaml. SIGHUP reloads the file.
`
}
