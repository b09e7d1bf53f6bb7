package program

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"regexp"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/shell"
	"github.com/trunkline-mq/trunkline/clients/internal/scripted"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

var hello = scripted.Hello

// named is hello as the command line says it.
var named = strings.Replace(hello, `"protocol":1,"echo"`, `"name":"trunkline-cli","protocol":1,"echo"`, 1)

// outcome is what one command line did.
type outcome struct {
	code     int
	out, err string
}

func runWith(t *testing.T, ctx context.Context, in io.Reader, args ...string) outcome {
	t.Helper()
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	var out, errs bytes.Buffer
	code := run(ctx, args, shell.Streams{Stdin: in, Stdout: &out, Stderr: &errs, Env: func(string) string { return "" }})
	return outcome{code, out.String(), errs.String()}
}

func data(s string) string { return fmt.Sprintf("< DATA %d\n< %s\n", len(s), s) }

// topics is the question for all topics, with its answer.
func topics(names ...string) string {
	var all []string
	for _, name := range names {
		all = append(all, fmt.Sprintf(`{"name":%q}`, name))
	}
	return "> TOPIC LIST\n" + data(`{"topics":[`+strings.Join(all, ",")+`]}`)
}

func msg(address, body string) string {
	return fmt.Sprintf("< MSG %s 0 %d\n< %s\n", address, len(body), body)
}

// delivered is a message of the subscription that follow makes.
func delivered(address, body string) string {
	return fmt.Sprintf("< MSG %s 1 %d\n< %s\n", address, len(body), body)
}

// follow is what a subscription that outlives its connection begins with, for the topic one.
func follow(addr string) string {
	name, _, _ := strings.Cut(addr, "@")
	ask := "> METADATA " + name + "\n> OFFSETS " + addr + "\n"
	answer := data(`{"cluster":"c","brokers":[],"topics":[`+topicJSON+`]}`) + data(`{"topic":"one","partitions":[]}`)
	if strings.Contains(name, "*") { // no single topic
		ask, answer = "", ""
	}
	return ask + "> SUB " + addr + " 1\n" + answer
}

// stands is what follow's command asks first: where the two partitions of the topic one stand.
func stands(addr string) string {
	return "> OFFSETS " + addr + "\n" + data(`{"topic":"one","partitions":[{"partition":0,"offset":0},{"partition":1,`+
		`"offset":4},{"partition":2,"offset":-1,"log_start":-1,"high_watermark":-1,"error":"STORAGE_UNAVAILABLE"}]}`)
}

// notStored refuses what JSON asks for: the record as it is stored.
const notStored = "> METADATA one\n< -ERR NOT_SUPPORTED 'later; wait'\n"

// asDelivered is the warning about that.
func asDelivered(address string) string {
	return fmt.Sprintf(`{"error":{"code":"NOT_SUPPORTED","text":"%[1]s is printed as it was delivered, `+
		`and headers that are not text may be missing or changed: `+
		`consume %[1]s: metadata: later","cause":%q,"fix":"wait"}}`+"\n", address, causeOf(errcode.NotSupported))
}

func causeOf(code errcode.Code) string {
	advice, _ := code.Advice()
	return advice.Cause
}

const (
	topicJSON = `{"name":"one","id":"00ff","settings":{"partitions":2,"sync":"batch"},"plan":{"version":1,"kind":"murmur2","partitions":2},` +
		`"partitions":[{"partition":0,"leader":1,"epoch":0,"replicas":[1],"isr":[1],"log_start":0,"high_watermark":3,"log_end":3,"bytes":99,` +
		`"segments":1},{"partition":1,"leader":1,"epoch":0,"replicas":[1],"isr":[1],"log_start":4,"high_watermark":5,"log_end":5,"bytes":9,"segments":1}]}`
	emptyJSON = `{"name":"one","partitions":[{"partition":0,"leader":1,"epoch":0,"replicas":[1],` +
		`"isr":[1],"log_start":0,"high_watermark":0,"log_end":0,"bytes":0,"segments":1}]}`

	attachedJSON = `{"name":"one","partitions":[{"partition":0,"log_start":0,` +
		`"high_watermark":3,"log_end":3,"bytes":99,"tier":{"uploaded_end":2,"attached":true}}]}`
)

// taught is a server's error as it is printed: what happened, how it comes about, and what to do, which is the hint, or
// the table's where that is in the words of this program. How a request came to be wrong, what happened says by itself.
func taught(said, hint string) string {
	code := errcode.Code(regexp.MustCompile(`[A-Z]+_[A-Z_]+|TIMEOUT|CORRUPT`).FindString(said))
	advice, known := code.Advice()
	if hint == "" || strings.HasPrefix(string(code), "UNKNOWN_") {
		hint = advice.Fix
	}
	if !known || strings.HasPrefix(string(code), "BAD_") || code == errcode.TopicExists {
		return said + "\nfix: " + hint + "\n"
	}
	return said + "\ncause: " + advice.Cause + "\nfix: " + hint + "\n"
}

// commandCase is one command line on scripted connections.
type commandCase struct {
	name    string
	args    string // split at blanks
	in      string
	scripts []string // after the handshakes
	want    outcome
}

func runCommands(t *testing.T, cases []commandCase) {
	t.Helper()
	for _, tc := range cases {
		t.Run(tc.name, func(t *testing.T) {
			var scripts []string
			for _, s := range tc.scripts {
				scripts = append(scripts, named+s)
			}
			args := append(strings.Fields(tc.args), "-s", scripted.Start(t, scripts...))
			got := runWith(t, t.Context(), strings.NewReader(tc.in), args...)
			if got.code != tc.want.code || got.out != tc.want.out || !strings.HasSuffix(got.err, tc.want.err) || (tc.want.err == "") != (got.err == "") {
				t.Errorf("%d\n%q\n%q\nwant %d\n%q\n%q", got.code, got.out, got.err, tc.want.code, tc.want.out, tc.want.err)
			}
		})
	}
}

func TestTopicCommands(t *testing.T) {
	runCommands(t, []commandCase{
		{"create", "topic create one --partitions 2 --set b=2 --set a=1", "",
			[]string{"> TOPIC CREATE one partitions=2 a=1 b=2\n< +OK one\n> TOPIC INFO one\n" + data(topicJSON)},
			outcome{0, "created one, partitions: 2\n", ""}},
		{"create json", "--json topic create one", "", []string{"> TOPIC CREATE one\n< +OK one\n> TOPIC INFO one\n" + data(topicJSON)},
			outcome{0, topicJSON + "\n", ""}},
		{"create existing", "topic create one", "", []string{"> TOPIC CREATE one\n< -ERR TOPIC_EXISTS 'one exists; use it'"},
			outcome{1, "", taught("trunkline: create topic one: TOPIC_EXISTS: one exists", "use it")}},
		{"ls", "topic ls", "", []string{"> TOPIC LIST\n" + data(`{"topics":[`+topicJSON+`]}`)},
			outcome{0, "TOPIC  PARTITIONS  RECORDS  SIZE\none    2           4        108 B\n", ""}},
		{"ls json", "topic ls --json", "", []string{"> TOPIC LIST\n" + data(`{"topics":[]}`)}, outcome{0, "{\"topics\":[]}\n", ""}},
		{"info", "topic info one", "", []string{"> TOPIC INFO one\n" + data(topicJSON)},
			outcome{0, "topic one, id 00ff\n  partitions  2\n  sync        batch\n" +
				"  PARTITION  LEADER  LOG START  HIGH WATERMARK  LOG END  BYTES  SEGMENTS\n" +
				"          0       1          0               3        3     99         1\n" +
				"          1       1          4               5        5      9         1\n", ""}},
		{"info offline", "topic info one", "",
			[]string{"> TOPIC INFO one\n" + data(`{"name":"one","id":"00ff","partitions":[{"partition":0,"leader":2,"state":"down",`+
				`"error":"STORAGE_UNAVAILABLE","log_start":0,"high_watermark":3,"log_end":3,"bytes":99,"segments":1}]}`)},
			outcome{0, "topic one, id 00ff\n" +
				"  PARTITION  LEADER            LOG START  HIGH WATERMARK  LOG END  BYTES  SEGMENTS\n" +
				"          0       2  STORAGE_UNAVAILABLE                                          \n", ""}},
		{"info json", "topic info one --json", "", []string{"> TOPIC INFO one\n" + data(topicJSON)}, outcome{0, topicJSON + "\n", ""}},
		{"info missing", "topic info no", "", []string{"> TOPIC INFO no\n< -ERR UNKNOWN_TOPIC 'no no; make it'\n" + topics("one")},
			outcome{5, "", taught("trunkline: topic no: UNKNOWN_TOPIC: no no", "make it")}},
		{"advice in the words of the command line", "topic info no", "",
			[]string{"> TOPIC INFO no\n< -ERR UNKNOWN_TOPIC 'no no; create it with TOPIC CREATE no partitions=N, or check with TOPIC LIST'\n" + topics()},
			outcome{5, "", taught("trunkline: topic no: UNKNOWN_TOPIC: no no", "")}},
		{"info misspelt", "topic info ordres", "", []string{"> TOPIC INFO ordres\n< -ERR UNKNOWN_TOPIC 'no ordres; make it'\n" + topics("one", "orders")},
			outcome{5, "", taught("trunkline: topic ordres: UNKNOWN_TOPIC: no ordres; did you mean orders?", "make it")}},
		{"rm", "topic rm one", "", []string{notStored + "> TOPIC DELETE one\n< +OK one"}, outcome{0, "deleted one\n", ""}},
		{"rm json", "topic rm one --json", "", []string{"> TOPIC DELETE one\n< +OK one"}, outcome{0, "{\"name\":\"one\"}\n", ""}},
		{"not allowed", "topic rm one", "", []string{notStored + "> TOPIC DELETE one\n< -ERR NOT_ALLOWED 'no; ask'"},
			outcome{4, "", taught("trunkline: delete topic one: NOT_ALLOWED: no", "ask")}},
	})
}

func TestErrorsInJSON(t *testing.T) {
	damage := func(exit string) string {
		a, _ := errcode.Corrupt.Advice()
		return fmt.Sprintf(`{"error":{"code":"CORRUPT","text":"SUB one/0@1: bad","cause":%q,"fix":%q%s}}`+"\n", a.Cause, a.Fix, exit)
	}
	late, _ := errcode.Timeout.Advice()
	runCommands(t, []commandCase{
		{"of the server", "--json pub one x", "", []string{oneTopic + "> PUB one 1\n> x\n< -ERR TIMEOUT 'late; look'"},
			outcome{
				1, "",
				fmt.Sprintf(`{"error":{"code":"TIMEOUT","text":"late","cause":%q,"fix":"look","retriable":true,"outcome":"unknown","exit":1}}`+"\n",
					late.Cause),
			}},
		{"of the link", "pub one x --json", "", []string{oneTopic + "> PUB one 1\n> x\ncut"},
			outcome{1, "", `{"error":{"text":"connection closed before the response, outcome unknown: ` +
				`server closed the connection","outcome":"unknown","exit":1}}` + "\n"}},
		{"over damage", "sub one -c 1 --json", "", []string{
			stands("one") + notStored,
			follow("one") + "< +OK\n< -ERR ASYNC CORRUPT 'SUB one/0@1: bad'\n" + delivered("one/0@2", "b"),
		},
			outcome{1, `{"topic":"one","partition":0,"offset":2,"timestamp":"1970-01-01T00:00:00.000Z","key":null,"value":"b","headers":{}}` + "\n",
				damage("") + asDelivered("one/0@2") + "next one/0@3 one/1@4\n" + damage(`,"exit":1`)}},
	})
}

func TestWrongUsage(t *testing.T) {
	for _, args := range []string{
		"", "topic", "nonsense", "--nonsense", "pub", "pub one a b", "pub one x --lines", "pub one --lines --count 2", "pub one x --count 0",
		"pub one x --null", "pub one --null --lines", "pub one --lines --records",
		"pub one x --file f", "pub one x --key a --key-base64 YQ==", "pub one x --key-base64 ?",
		"pub one --lines --key-delimiter : --key k", "pub one x --key-delimiter :", "pub one x --keep-going",
		"pub one --records --key k", "pub one x --count x", "pub one x --acks 2", "pub one x --acks=", "sub one a/x",
		"get one one#k", "plugin new", "plugin new storage", "plugin new storage A", "plugin info x", "plugin reload a/b/c", "plugin install",
		"sub one -f %z", "sub one -f %v --json", "topic trim one", "topic trim one/0",
		"topic alter one", "topic create one --partitions 0", "topic ls -s a --context b",
		"context add", "context add a/b x", "context add a http://x", "completion", "completion csh", "errors A B", "topic ls --context nowhere",
		"pub one x --atomic", "pub one --lines --atomic --keep-going", "pub one --lines --atomic --acks 1",
		"pub one x -H nonsense", "pub one@3 x", "pub a/x y", "sub", "sub one#k", "sub one@yesterday", "sub one -c 0", "get one -c -1", "get one#k",
		"topic create", "topic create one --set x", "topic create one --set x=1 --set x=2", "topic create one --replicas 0", "topic alter one --replicas 0",
		"cluster elect one/0", "cluster elect --all", "cluster elect --unclean",
		"cluster elect --unclean --all one/0", "cluster elect --unclean one", "cluster elect --unclean one/0@1",
		"sub one --group=", "sub one/0 --group g", "sub one@1 --group g", "sub one --group g --live", "sub $jobs --group g", "group seek g",
		"group seek g one", "group lag g --interval 1s", "group alter g", "version x", "topic nonsense", "topic ls -s http://x", "topic ls -s a:b:c",
	} {
		for _, json := range []bool{false, true} {
			prefix, lines, all := "trunkline: ", 4, strings.Fields(args)
			if json {
				all = append([]string{"--json"}, all...)
			}
			if json || strings.Contains(args, "--json") {
				prefix, lines = `{"error":{"text":"`, 1
			}
			got := runWith(t, t.Context(), strings.NewReader(""), all...)
			if strings.Contains(got.err, `"code":"BAD_`) {
				prefix = `{"error":{"code":"BAD_`
			}
			if got.code != 2 || got.out != "" || !strings.HasPrefix(got.err, prefix) || strings.Count(got.err, "\n") > lines ||
				lines == 1 && !strings.HasSuffix(got.err, `,"exit":2}}`+"\n") {
				t.Errorf("%q: %+v", all, got)
			}
		}
	}
	address := scripted.Start(t, named)
	if got := runWith(t, t.Context(), strings.NewReader(""), "topic", "create", "a b", "-s", address); got.code != 2 {
		t.Errorf("a name with a blank: %+v", got)
	}
}

func TestVersion(t *testing.T) {
	got := runWith(t, t.Context(), nil, "version", "--json")
	var v map[string]any
	if err := json.Unmarshal([]byte(got.out), &v); err != nil || got.code != 0 ||
		v["protocol"] != 1.0 || v["version"] != version || v["go"] == "" || v["commit"] == "" {
		t.Errorf("%+v, %v", got, err)
	}
	for _, command := range []string{"version", "--version"} {
		if got := runWith(t, t.Context(), nil, command); got.code != 0 || !strings.HasPrefix(got.out, "trunkline "+version+" (commit ") {
			t.Errorf("%s: %+v", command, got)
		}
	}
	if asFlag := runWith(t, t.Context(), nil, "--version", "--json"); asFlag.out != got.out {
		t.Errorf("%+v", got)
	}
}

type writerFunc func([]byte) (int, error)

func (f writerFunc) Write(b []byte) (int, error) { return f(b) }

func TestOutputErrorFailsTheCommand(t *testing.T) {
	var errs bytes.Buffer
	full := writerFunc(func([]byte) (int, error) { return 0, io.ErrShortWrite })
	args := []string{"sub", "one", "-s", scripted.Start(t, named+stands("one"), named+follow("one")+"< +OK\n"+delivered("one/0@0", "a"))}
	if code := run(t.Context(), args, shell.Streams{Stdout: full, Stderr: &errs, Env: func(string) string { return "" }}); code != 1 || errs.Len() == 0 {
		t.Errorf("%d, %q", code, errs.String())
	}
}
