package cli

import (
	"io"
	"net/http"
	"strconv"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// startMirror returns a source with three topics and a lagging group, and a server whose mirror old has copied them.
func startMirror(t *testing.T) (source, target *harness.Server) {
	source = harness.Start(t, "--kafka", "127.0.0.1:0")
	const fill = "for t in a b c; do trunkline pub $t x; trunkline pub $t y; done; trunkline sub a --group g --count 1"
	if out, code := harness.NewConsole(t, source.Client).Run(t, fill); code != "0" {
		t.Fatal(out)
	}
	target = harness.StartIn(t, []string{"TRUNKLINE_MIRRORS=[{name: old, kafka: '" + source.Kafka + "'}]"})
	console := harness.NewConsole(t, target.Client)
	harness.Eventually(t, "the mirror has copied everything", func() bool {
		out, _ := console.Run(t, "trunkline mirror info old --json")
		return strings.Contains(out, `"copied":6,"lag":0`) && strings.Contains(out, `"groups":1`) && !strings.Contains(out, "pending")
	})
	return source, target
}

func TestMirrorIsShownAndPromoted(t *testing.T) {
	t.Parallel()
	source, target := startMirror(t)
	console := harness.NewConsole(t, target.Client)
	expect := func(what, got string, parts []string) {
		t.Helper()
		for _, part := range parts {
			if !strings.Contains(strings.Join(strings.Fields(got), " "), part) {
				t.Errorf("%s lacks %q:\n%s", what, part, got)
			}
		}
	}
	run := func(command string, exit int, parts ...string) string {
		t.Helper()
		out, code := console.Run(t, "trunkline "+command)
		t.Logf("%s\n%s", command, out)
		if code != strconv.Itoa(exit) {
			t.Errorf("%s exits with %s, want %d", command, code, exit)
		}
		expect(command, out, parts)
		return out
	}
	fetch := func(method, path string, parts ...string) {
		t.Helper()
		r, _ := http.NewRequestWithContext(t.Context(), method, "http://"+target.HTTP+path, nil)
		response, err := http.DefaultClient.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		defer response.Body.Close()
		body, _ := io.ReadAll(response.Body)
		expect(path, string(body), parts)
	}

	run("mirror ls", 0, "synced 3 100% 0 0s")
	run("mirror info old", 0, "a synced 1 100% 0")
	run("mirror info new", 5, "trunkline mirror ls")
	run("__complete mirror promote old ''", 0, "a b c")
	run("topic info a", 0, "read-only copy of mirror old")
	run("pub a z", 1, "TOPIC_MIRRORED")
	if out := run("doctor --http "+target.HTTP, 0, "old is synced"); strings.Contains(out, "no members") || strings.Contains(out, "bridge-") {
		t.Error("doctor reports a group of the mirror")
	}
	fetch("GET", "/metrics", `trunkline_mirror_up{mirror="old"} 1`, `trunkline_mirror_topics{mirror="old",state="synced"} 3`,
		`trunkline_mirror_lag_offsets{mirror="old"} 0`, `trunkline_mirror_lost_offsets{mirror="old"} 0`, `trunkline_mirror_grown_offsets{mirror="old"} 0`)
	fetch("GET", "/mirrors", `href="/topics/c"`, "100%")
	fetch("GET", "/topics/a", "read-only copy of mirror")
	fetch("GET", "/v1/mirrors/old", `"state":"synced"`)

	run("mirror promote old d", 5, "trunkline mirror info")
	run("mirror promote old force=true", 2)
	run("mirror promote old --topic a", 0, "promoted a")
	run("pub a z", 0)
	fetch("POST", "/v1/mirrors/old/promote?topics=", "BAD_ARGS")
	fetch("POST", "/v1/mirrors/old/promote?topics=a,b&waited_ms=60000", `"promoted":["a","b"]`)

	source.Kill()
	harness.Eventually(t, "the mirror waits for its source", func() bool {
		out, _ := console.Run(t, "trunkline mirror info old")
		return strings.Contains(out, "error:")
	})
	run("mirror promote old --wait 1ms", 1, "waiting:", "--force", "incomplete")
	run("mirror promote old --force", 0, "promoted c", "may be missing")
}

func TestMirrorPromoteFailsForRefusedTopic(t *testing.T) {
	t.Parallel()
	source, target := startMirror(t)
	target.Dial().Ask("SEND taken x")
	source.Dial().Ask("SEND taken y")
	out, code := harness.NewConsole(t, target.Client).Run(t, "trunkline mirror promote old c taken")
	if code == "0" || strings.Contains(out, "promoted c") || !strings.Contains(out, "taken is not copied") {
		t.Errorf("exit code %s:\n%s", code, out)
	}
}

func TestMirrorNeedsPermissionsOnItsTopics(t *testing.T) {
	t.Parallel()
	_, target := startMirror(t)
	console := harness.NewConsole(t, target.Client)
	console.Set("DATA", target.Data)
	const grant = `set -e; echo secret | trunkline user add root --admin --password-file - --data "$DATA"
		echo secret | trunkline user add alice --password-file - --data "$DATA"
		for on in cluster topic:a; do trunkline acl add alice describe,alter $on --data "$DATA"; done`
	if out, code := console.Run(t, grant); code != "0" {
		t.Fatal(out)
	}
	for _, row := range [][2]string{{"info old --json", "0"}, {"promote old --force", "4"}, {"promote old a", "0"}} {
		out, code := console.Run(t, "trunkline -s alice:secret@"+target.Client+" mirror "+row[0])
		if code != row[1] || strings.Contains(out, `"b"`) {
			t.Errorf("%s exits with %s:\n%s", row[0], code, out)
		}
	}
}
