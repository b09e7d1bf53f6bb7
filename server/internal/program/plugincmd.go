//go:build linux || darwin

package program

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/pflag"

	"github.com/trunkline-mq/trunkline/internal/config/secretfile"
	"github.com/trunkline-mq/trunkline/internal/rules/partitioning"
	"github.com/trunkline-mq/trunkline/internal/system/sys"
	"github.com/trunkline-mq/trunkline/plugins/auth"
	"github.com/trunkline-mq/trunkline/plugins/host"
	"github.com/trunkline-mq/trunkline/plugins/sdk"
	"github.com/trunkline-mq/trunkline/plugins/sdk/plugintest"
	"github.com/trunkline-mq/trunkline/server/internal/broker/pluginpool"
	"github.com/trunkline-mq/trunkline/server/internal/program/config"
	"github.com/trunkline-mq/trunkline/server/internal/quorum"
)

const pluginUsage = `usage:
  trunkline-server plugin test FILE [--kind KIND] [--name NAME] [--config JSON] [--topic NAME] [--set KEY=VALUE] [--match TEXT] [--verbose] [--json]
      runs the conformance suite of KIND (storage, partitioner, metadata, objects, auth) on an executable, in separate processes;
      FILE may be the name of a built-in plugin. Kind and name are read from a file's name, trunkline-plugin-KIND-NAME.
      --match runs the cases whose names contain the text. In JSON, ${CASE} becomes a unique word for each case, and ${DATA} the directory it may use.
      For a partitioner, --topic and --set partitioner.NAME=VALUE give the name and the settings of the topic in the tests.
      For an auth plugin, --secret-file FILE names a secret that it accepts, and --secret-user NAME the user name that belongs to it.
  trunkline-server plugin verify FILE [--json]
      checks who may change the file, and shows what to write into the configuration
  trunkline-server plugin install FILE [--data DIR] [--dir DIR] [--write-config YAML] [--kind KIND] [--name NAME] [--config JSON] [--json]
      checks that an executable starts as that plugin, copies it into the data directory, and reloads the server that runs there.
      --dir copies it into that plugin directory instead, and shows what to write into the configuration.
      --write-config writes it into that file, whose plugins.dir is the default of --dir
  trunkline-server plugin rollback [KIND/NAME] [--data DIR] [--json]
      returns to the version before the last installation in the data directory, and reloads the server that runs there
  trunkline-server plugin KIND NAME
      runs a built-in plugin; only the server uses this command
`

// pluginCommand is trunkline-server plugin.
func pluginCommand(args []string, stdout, stderr io.Writer) int {
	if len(args) > 0 {
		switch args[0] {
		case "test":
			return testPlugin(args[1:], stdout, stderr)
		case "verify":
			return verifyPlugin(args[1:], stdout, stderr)
		case "install":
			return installPlugin(args[1:], stdout, stderr)
		case "rollback":
			return rollBackPlugin(args[1:], stdout, stderr)
		}
	}
	if len(args) != 2 {
		_, _ = fmt.Fprint(stderr, pluginUsage)
		return exitUsage
	}
	return runPlugin(args[0], args[1], stderr)
}

// pluginFlags are the flags of the commands a person runs.
type pluginFlags struct {
	kind, name, config, match string
	verbose, json             bool
	secretFile, secretUser    string // valid credentials for an auth plugin
	file, dir, data           string
	topic                     string        // the name of the topic in the tests of a partitioner
	settings                  []string      // its settings, as key=value
	target                    string        // the configuration file that install edits
	pinned                    config.Plugin // the plugin's entry in target, before the edit
	addsDir                   bool          // that file has no plugins.dir yet
	command                   string
	stderr                    io.Writer
}

// parsePlugin parses a command line that must name one file, or for rollback at most one plugin. If ok is false, it has printed the error.
func parsePlugin(command string, args []string, stderr io.Writer) (f pluginFlags, ok bool) {
	set := pflag.NewFlagSet(command, pflag.ContinueOnError)
	set.SetOutput(io.Discard)
	set.BoolVar(&f.json, "json", false, "")
	if command == "install" || command == "rollback" {
		set.StringVar(&f.data, "data", "", "")
	}
	if command == "install" {
		set.StringVar(&f.dir, "dir", "", "")
		set.StringVar(&f.target, "write-config", "", "")
	}
	if command == "test" || command == "install" {
		set.StringVar(&f.kind, "kind", "", "")
		set.StringVar(&f.name, "name", "", "")
		set.StringVar(&f.config, "config", "", "")
	}
	if command == "test" {
		set.StringVar(&f.topic, "topic", "", "")
		set.StringArrayVar(&f.settings, "set", nil, "")
		set.StringVar(&f.match, "match", "", "")
		set.StringVar(&f.secretFile, "secret-file", "", "")
		set.StringVar(&f.secretUser, "secret-user", "", "")
		set.BoolVar(&f.verbose, "verbose", false, "")
	}
	err := set.Parse(args)
	switch {
	case err != nil:
	case command == "rollback" && set.NArg() > 1:
		err = fmt.Errorf("expected at most one plugin, but got %d", set.NArg())
	case command != "rollback" && set.NArg() != 1:
		err = fmt.Errorf("expected one file, but got %d", set.NArg())
	case set.Changed("data") && f.data == "":
		err = errors.New("--data is empty")
	}
	f.command, f.stderr = command, stderr
	if err != nil && !errors.Is(err, pflag.ErrHelp) {
		f.json = f.json || slices.Contains(args, "--json") // the flag may follow the argument that could not be parsed
		f.fail(exitUsage, "%v", err)
	}
	if err != nil {
		if !f.json || errors.Is(err, pflag.ErrHelp) {
			_, _ = fmt.Fprint(stderr, pluginUsage)
		}
		return f, false
	}
	f.file = set.Arg(0)
	return f, true
}

// fail says why the command ends with an exit code, which it returns; with --json as the client does.
func (f *pluginFlags) fail(exit int, format string, args ...any) int {
	said := fmt.Sprintf(format, args...)
	if !f.json {
		_, _ = fmt.Fprintf(f.stderr, "trunkline-server plugin %s: %s\n", f.command, said)
		return exit
	}
	line, _ := json.Marshal(map[string]failureJSON{"error": {"plugin " + f.command + ": " + said, exit}}) // cannot fail: a text and a number
	_, _ = fmt.Fprintf(f.stderr, "%s\n", line)
	return exit
}

// failureJSON is an error as the client prints it.
type failureJSON struct {
	Text string `json:"text"`
	Exit int    `json:"exit"`
}

// namedBy returns the kind and name that a file's name contains, if any.
func namedBy(file string) (kind, name string) {
	if rest, ok := strings.CutPrefix(filepath.Base(file), host.ExecutablePrefix); ok {
		kind, name, _ = strings.Cut(rest, "-")
	}
	return kind, name
}

// testPlugin is trunkline-server plugin test.
func testPlugin(args []string, stdout, stderr io.Writer) int {
	f, ok := parsePlugin("test", args, stderr)
	if !ok {
		return exitUsage
	}
	o := plugintest.Options{Kind: f.kind, Name: f.name, Match: f.match}
	if isShipped(f.kind, f.file) {
		o.Name, o.Command = f.file, []string{sys.Executable(), "plugin", f.kind, f.file}
	} else {
		kind, name := namedBy(f.file)
		o.File, o.Kind, o.Name = f.file, cmp.Or(o.Kind, kind), cmp.Or(o.Name, name)
	}
	if o.Kind == "" || o.Name == "" {
		return f.fail(exitUsage, "%s does not say kind and name; add --kind and --name", f.file)
	}
	if f.config != "" && !json.Valid([]byte(f.config)) {
		return f.fail(exitUsage, "--config is not valid JSON")
	}
	o.Config = f.configure
	if err := cmp.Or(f.addCredentials(&o), f.addTopic(&o)); err != nil {
		return f.fail(exitUsage, "%v", err)
	}
	if refusal := insecure(o.File); refusal != nil { // the place of a source file does not matter, because install copies it
		dir, err := os.MkdirTemp("", "trunkline-plugin-test-")
		if err == nil {
			defer func() { _ = os.RemoveAll(dir) }() // an error only leaves the copy behind
			o.File, err = copyFileInto(dir, o.File)
		}
		if err != nil {
			return f.fail(exitFailed, "%v; and no copy can be tested: %v", refusal, err)
		}
		if !f.json {
			_, _ = fmt.Fprintf(stderr, "warning: a copy is tested, because a server would refuse this file: %v\n", refusal)
		}
	}
	if f.verbose {
		o.Logger = slog.New(slog.NewTextHandler(stderr, nil))
	}
	show := report{out: stdout, json: f.json}
	o.Report = show.tell
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	_, err := plugintest.Run(ctx, o)
	switch {
	case errors.Is(err, plugintest.ErrKind):
		return f.fail(exitUsage, "%v", err)
	case err != nil:
		return f.fail(exitFailed, "%v", err)
	case show.failed > 0 && f.json:
		return f.fail(exitFailed, "%s/%s: %d of %d cases failed", o.Kind, o.Name, show.failed, show.all)
	case show.failed > 0:
		_, _ = fmt.Fprintf(stderr, "%s/%s: %d of %d cases failed\n", o.Kind, o.Name, show.failed, show.all)
		return exitFailed
	}
	if o.Kind == sdk.KindAuth && f.secretFile == "" && !f.json {
		_, _ = fmt.Fprintln(stderr, "warning: no successful login was tested; name a valid secret with --secret-file")
	}
	_, _ = fmt.Fprintf(stderr, "%s/%s: all %d cases passed\n", o.Kind, o.Name, show.all)
	return exitOK
}

// addCredentials reads the valid secret for the tests of an auth plugin.
func (f *pluginFlags) addCredentials(o *plugintest.Options) (err error) {
	if o.Kind != sdk.KindAuth && f.secretFile+f.secretUser != "" {
		return errors.New("--secret-file and --secret-user are only for auth plugins")
	}
	o.Credentials.Name = f.secretUser
	if f.secretFile != "" {
		o.Credentials.Secret, err = secretfile.Read("--secret-file", f.secretFile, auth.SecretBytesMax)
	}
	return err
}

// addTopic sets the topic for the tests of a partitioner.
func (f *pluginFlags) addTopic(o *plugintest.Options) error {
	if o.Kind != sdk.KindPartitioner && (f.topic != "" || f.settings != nil) {
		return errors.New("--topic and --set are only for partitioners")
	}
	o.Topic.Name = f.topic
	o.Topic.Settings = make(map[string]string)
	for _, text := range f.settings {
		key, value, _ := strings.Cut(text, "=")
		name, ok := strings.CutPrefix(key, partitioning.Prefix)
		if !ok || value == "" {
			return fmt.Errorf("--set %.80q is not partitioner.NAME=VALUE", text)
		}
		o.Topic.Settings[name] = value
	}
	return nil
}

// insecure returns the error with which a server would refuse a file because others could change it, or nil.
func insecure(file string) error {
	if path, err := filepath.Abs(file); err == nil && file != "" {
		if _, err := lookAt(path); errors.Is(err, host.ErrInsecure) {
			return err
		}
	}
	return nil
}

// configure returns the configuration for a plugin process. For a bundled plugin it contains the data directory.
func (f *pluginFlags) configure(dir, unique string) []byte {
	text := f.config
	if text == "" && f.kind == sdk.KindMetadata && f.file == quorum.Name { // a single voter, which dials no address
		const self = "localhost:0"
		config, _ := json.Marshal(pluginConfig{Quorum: quorum.Options{ // cannot fail: texts and numbers
			Voters: []string{self}, Address: self, Secrets: [][]byte{[]byte(unique)}, Session: time.Minute, Quota: 1 << 30, Prefix: "/suite", Dir: dir,
		}})
		return config
	}
	if text == "" && isShipped(f.kind, f.file) {
		text = `{"data":"${DATA}","memory":1073741824}`
	}
	return []byte(strings.NewReplacer("${CASE}", unique, "${DATA}", dir).Replace(text))
}

// report prints the result of each case.
type report struct {
	out         io.Writer
	json        bool
	all, failed int
}

type resultJSON struct {
	Case     string   `json:"case"`
	OK       bool     `json:"ok"`
	Millis   int64    `json:"ms"`
	Failures []string `json:"failures,omitempty"`
}

func (r *report) tell(result plugintest.Result) {
	r.all++
	ok := len(result.Failures) == 0
	if !ok {
		r.failed++
	}
	if r.json {
		line, _ := json.Marshal(resultJSON{result.Case, ok, result.Took.Milliseconds(), result.Failures}) // cannot fail: texts and numbers
		_, _ = fmt.Fprintf(r.out, "%s\n", line)
		return
	}
	word := map[bool]string{true: "ok  ", false: "FAIL"}[ok]
	_, _ = fmt.Fprintf(r.out, "%s  %s (%s)\n", word, result.Case, result.Took.Round(time.Millisecond))
	for _, f := range result.Failures {
		_, _ = fmt.Fprintf(r.out, "      %s\n", strings.ReplaceAll(f, "\n", "\n      "))
	}
}

// verifyPlugin is trunkline-server plugin verify.
func verifyPlugin(args []string, stdout, stderr io.Writer) int {
	f, ok := parsePlugin("verify", args, stderr)
	if !ok {
		return exitUsage
	}
	path, err := filepath.Abs(f.file)
	if err != nil {
		return f.fail(exitFailed, "%v", err)
	}
	found, err := lookAt(path)
	if err != nil {
		return f.fail(exitFailed, "%v", err)
	}
	found.Kind, found.Name = namedBy(path)
	found.print(stdout, stderr, f.json)
	if found.Kind == "" || found.Name == "" {
		_, _ = fmt.Fprintf(stderr, "warning: the server looks for a file named %sKIND-NAME\n", host.ExecutablePrefix)
	}
	return exitOK
}

// looked describes a plugin's file.
type looked struct {
	Kind        string `json:"kind"`
	Name        string `json:"name"`
	Version     string `json:"version,omitempty"` // where it was started
	Path        string `json:"path"`
	SHA256      string `json:"sha256"`
	Replaces    string `json:"replaces,omitempty"` // the hash of the file that it took the place of
	Interpreter string `json:"unverified_interpreter"`
}

// lookAt looks at a file as the server does before it starts it.
func lookAt(path string) (looked, error) {
	exe, err := host.OpenExecutable(path)
	if err != nil {
		return looked{}, err
	}
	defer func() { _ = exe.Close() }() // only read
	return looked{Path: path, SHA256: exe.SHA256, Interpreter: exe.Interpreter}, nil
}

// print shows the lines to add to the configuration. If the file replaces another one, both hashes stay valid until all
// servers have the new file.
func (l *looked) print(stdout, stderr io.Writer, asJSON bool) {
	if asJSON {
		line, _ := json.Marshal(l) // cannot fail: texts
		_, _ = fmt.Fprintf(stdout, "%s\n", line)
	} else {
		pins := l.SHA256
		if l.Replaces != "" {
			pins = "[" + l.Replaces + ", " + l.SHA256 + "]"
		}
		_, _ = fmt.Fprintf(stdout, "plugins:\n  dir: %q\n  %s:\n    %s:\n      sha256: %s\n",
			filepath.Dir(l.Path), cmp.Or(l.Kind, "KIND"), cmp.Or(l.Name, "NAME"), pins)
	}
	l.warn(stderr)
}

// warn reports what the hash does not cover.
func (l *looked) warn(stderr io.Writer) {
	if l.Interpreter != "" {
		_, _ = fmt.Fprintf(stderr, "warning: the file is a script, and its interpreter, %s, is not verified\n", l.Interpreter)
	}
}

// isShipped reports whether a plugin lives in this binary.
func isShipped(kind, name string) bool { return slices.Contains(pluginpool.Shipped(kind), name) }
