// Package kafkad runs Kafka for tests: single classes and a broker. Maven downloads the jars into a cache directory.
// Without Java or Maven a test is skipped, or fails if nothing may be skipped.
//
// Kafka serves for comparison and as a reference. A test that talks to the broker brings its own client.
package kafkad

import (
	"bytes"
	"context"
	_ "embed"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/testenv"
	"github.com/trunkline-mq/trunkline/server/test/harness"
)

const (
	// Version is the one in pom.xml.
	Version = "4.3.2"
	// Patience bounds a run of one of Kafka's tools.
	Patience = 3 * time.Minute
)

// project is the Maven project with Kafka's jars.
//
//go:embed pom.xml
var project []byte

// Java runs classes of Kafka.
type Java struct {
	program   string
	classpath string
	logging   string
	options   []string
}

// toolOptions are for short runs, in which optimizing compilation does not pay. Without the last one, Java warns about
// how Kafka unmaps its indexes.
var toolOptions = []string{"-Xmx384m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "--sun-misc-unsafe-memory-access=allow"}

// serverOptions are those of Kafka's own start script.
var serverOptions = []string{"-server", "-Xms1g", "-Xmx1g", "-XX:+UseG1GC", "-XX:MaxGCPauseMillis=20", "-XX:InitiatingHeapOccupancyPercent=35",
	"-XX:+ExplicitGCInvokesConcurrent"}

// FetchJars returns the cache directory with Kafka's jars.
func FetchJars(ctx context.Context) (string, error) {
	return harness.FetchArtifacts(ctx, "kafka-"+Version, project)
}

// Find finds Java and Kafka's jars, and gets these where they are not in the cache.
func Find(t testing.TB) *Java {
	t.Helper()
	program := testenv.Program(t, "java")
	jars, err := FetchJars(t.Context())
	if err != nil {
		harness.Missing(t, "Kafka %s is not there: %v", Version, err)
	}
	logging := filepath.Join(t.TempDir(), "log4j2.properties")
	const quiet = "status = error\nrootLogger.level = warn\nrootLogger.appenderRef.out.ref = out\n" +
		"appender.out.type = Console\nappender.out.name = out\nappender.out.layout.type = PatternLayout\nappender.out.layout.pattern = [log] %p %c{1}: %m%n\n"
	if err := os.WriteFile(logging, []byte(quiet), 0o644); err != nil {
		t.Fatal(err)
	}
	return &Java{program: program, classpath: filepath.Join(jars, "*"), logging: logging, options: toolOptions}
}

// Tuned returns j with the options of Kafka's own start script, for measurements.
func (j *Java) Tuned() *Java {
	tuned := *j
	tuned.options = serverOptions
	return &tuned
}

// Command is a JVM that runs class.
func (j *Java) Command(ctx context.Context, class string, args ...string) *exec.Cmd {
	options := append([]string{}, j.options...)
	options = append(options, "-Dlog4j2.configurationFile="+j.logging, "-cp", j.classpath, class)
	return exec.CommandContext(ctx, j.program, append(options, args...)...)
}

// Run runs class and returns its output.
func (j *Java) Run(t testing.TB, stdin string, class string, args ...string) (stdout, stderr string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), Patience)
	defer cancel()
	cmd := j.Command(ctx, class, args...)
	var out, errs bytes.Buffer
	cmd.Stdin, cmd.Stdout, cmd.Stderr = strings.NewReader(stdin), &out, &errs
	if err := cmd.Run(); err != nil {
		t.Fatalf("%s: %v\n%s\n%s", class, err, tail(out.String()), tail(errs.String()))
	}
	return out.String(), errs.String()
}

func tail(s string) string { return s[max(0, len(s)-4000):] }
