package program

import (
	"strings"
	"testing"
	"testing/iotest"

	"github.com/trunkline-mq/trunkline/clients/internal/scripted"
)

func TestPubCommands(t *testing.T) {
	runCommands(t, []commandCase{
		{"pub", "pub one hello", "", []string{oneTopic + "> PUB one 5\n> hello\n< +OK one/1@17 disk"}, outcome{0, "one/1@17 disk\n", ""}},
		{"pub creates a topic", "pub one x", "", []string{noTopic + "> PUB one 1\n> x\n< +OK one/0@0 disk\n" + oneTopic},
			outcome{0, "one/0@0 disk\n", "trunkline: created the topic one\n"}},
		{"pub json", "pub one hello --json", "", []string{oneTopic + "> PUB one 5\n> hello\n< +OK one/1@17 disk"},
			outcome{0, `{"topic":"one","partition":1,"offset":17,"durability":"disk"}` + "\n", ""}},
		{"pub stdin", "pub one/1", "a\r\n", []string{oneTopic + "> PUB one/1 3\n> a\n>\n< +OK one/1@0 disk"}, outcome{0, "one/1@0 disk\n", ""}},
		{"pub to no topic", "pub one x --count 2", "", []string{noTopic + "> PUB one 1\n> x\n> PUB one 1\n> x\n< +OK\n< +OK\n" + noTopic},
			outcome{0, "live\nlive\n", "that is a live subject, not a topic: the message went to its current subscribers, and is not stored\n"}},
		{"pub to what is no topic's name", "pub $one x", "", []string{"> PUB $one 1\n> x\n< +OK"}, outcome{0, "live\n", ""}},
		{"pub nothing", "pub one", "", []string{oneTopic + "> PUB one 0\n>\n< +OK one/1@0 disk"}, outcome{0, "one/1@0 disk\n", ""}},
		{"pub with key and headers", "pub one x --key k -H A:1 -H B:", "",
			[]string{oneTopic + "> HPUB one 31 32\n> NATS/1.0\n> Key: k\n> A: 1\n> B: \n>\n> x\n< +OK one/1@0 disk"},
			outcome{0, "one/1@0 disk\n", ""}},
		{"pub count", "pub one x --count 2", "", []string{oneTopic + "> PUB one 1\n> x\n> PUB one 1\n> x\n< +OK one/1@0 disk\n< +OK one/1@1 disk"},
			outcome{0, "one/1@0 disk\none/1@1 disk\n", ""}},
		{"pub refused", "pub one x --count 2", "", []string{oneTopic + "> PUB one 1\n> x\n> PUB one 1\n> x\n< -ERR TIMEOUT 'late; look'\n< +OK one/1@1 disk"},
			outcome{1, "one/1@1 disk\n", taught("1 of 2 records acknowledged\ntrunkline: TIMEOUT: late", "look")}},
		{"pub to no partition", "pub one/9 x", "", []string{oneTopic + "> PUB one/9 1\n> x\n< -ERR UNKNOWN_PARTITION 'no; yes'"},
			outcome{5, "", taught("trunkline: UNKNOWN_PARTITION: no", "yes")}},
		{"pub too much", "pub one", strings.Repeat("x", 101), []string{""},
			outcome{
				1, "",
				"trunkline: record too large: the input is longer than the 100 bytes the server accepts; --lines publishes each line as a record\n",
			}},
	})
}

// noTopic is the part of a script in which the server reports that the topic "one" does not exist.
var noTopic = "> METADATA one\n" + data(`{"topics":[{"topic":"one","error":"UNKNOWN_TOPIC"}]}`)

// oneTopic is the part of a script in which the server describes the topic "one".
var oneTopic = "> METADATA one\n" + data(`{"topics":[{"topic":"one","partitions":[{"partition":0}]}]}`)

func TestPublishLines(t *testing.T) {
	first := named + oneTopic + noTopic + "> PUB one 2\n> a\n< +OK one/0@0 disk\n" + noTopic // a live subject
	script := first + "> PUB one 0\n>\n> PUB one 1\n> b\n"
	pass := script + "> PING\n< +OK one/1@0 disk\n< +OK one/0@1 disk\n< PONG"
	got := runWith(t, t.Context(), iotest.OneByteReader(strings.NewReader("a\r\n\nb")), "pub", "one", "--lines", "-s", scripted.Start(t, pass))
	if got.code != 0 || got.out != "" || !strings.HasPrefix(got.err, "3 of 3 records acknowledged (disk), 3 B in ") {
		t.Errorf("%+v", got)
	}
	fail := script + "> PING\n< -ERR STORAGE_FULL 'full; clean'\n< +OK one/0@1 disk\n< PONG"
	got = runWith(t, t.Context(), strings.NewReader("a\r\n\nb"), "pub", "one", "--lines", "-s", scripted.Start(t, fail))
	if got.code != 1 || !strings.HasPrefix(got.err, "2 of 3 records") ||
		!strings.HasSuffix(got.err, taught("\ntrunkline: line 2: STORAGE_FULL: full", "clean")) {
		t.Errorf("%+v", got)
	}
	cut := script + "cut"
	got = runWith(t, t.Context(), strings.NewReader("a\r\n\nb"), "pub", "one", "--lines", "-s", scripted.Start(t, cut))
	if got.code != 1 || !strings.Contains(got.err, "\n1 of 3 records") ||
		!strings.Contains(got.err, "\ntrunkline: line 2: connection closed before the response, outcome unknown") {
		t.Errorf("%+v", got)
	}
}

// The line fits the server's payload limit only without the overhead of a batch, so it must be sent with PUB.
func TestPublishLinesStaysWithinServerLimit(t *testing.T) {
	known := "> METADATA one\n" + data(`{"topics":[{"topic":"one","plan":{"version":1,"kind":"murmur2",`+
		`"partitions":1},"settings":{"message.bytes":1048576},"partitions":[{"partition":0}]}]}`)
	line := strings.Repeat("y", 100)
	script := named + known + known + "> PUB one 100\n> " + line + "\n< +OK one/0@0 disk\n"
	got := runWith(t, t.Context(), strings.NewReader(line+"\n"), "pub", "one", "--lines", "-s", scripted.Start(t, script))
	if got.code != 0 || !strings.HasPrefix(got.err, "1 of 1 records acknowledged (disk)") {
		t.Errorf("%+v", got)
	}
}

func TestPublishLinesReportsWhichLineIsTooLong(t *testing.T) {
	in := strings.Repeat("y", 100) + "\n" + strings.Repeat("x", 101) + "\nz\n"
	script := named + oneTopic + noTopic + "> PUB one 100\n> " + strings.Repeat("y", 100) + "\n< +OK one/0@0 disk\n" + noTopic + "> PING\n< PONG"
	got := runWith(t, t.Context(), strings.NewReader(in), "pub", "one", "--lines", "-s", scripted.Start(t, script))
	if got.code != 1 || !strings.HasPrefix(got.err, "1 of 2 records") || !strings.Contains(got.err, "line 2: record too large") {
		t.Errorf("%+v", got)
	}
	script = named + oneTopic + noTopic
	got = runWith(t, t.Context(), strings.NewReader(strings.Repeat("y", 95)), "pub", "one", "--lines", "--key", "k", "-s", scripted.Start(t, script))
	if got.code != 1 || !strings.Contains(got.err, "line 1: record too large") {
		t.Errorf("with headers: %+v", got)
	}
}
