package permissions

import (
	"context"
	"errors"
	"iter"
	"os"
	"os/exec"
	"strings"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/server/test/harness"
)

func init() { scenarios["the Go client needs few rules"] = goClient }

func (w *world) must(err error) {
	if w.Helper(); err != nil {
		w.Fatal(err)
	}
}

// patient returns a context that ends after harness.Patience.
func (w *world) patient() context.Context {
	ctx, cancel := context.WithTimeout(w.Context(), harness.Patience)
	w.Cleanup(cancel)
	return ctx
}

func (w *world) client(u user) *trunkline.Client {
	c, err := trunkline.Dial(w.patient(), w.at.Client, trunkline.WithToken(u.token), trunkline.WithDialer(w.at.DialContext))
	w.must(err)
	w.Cleanup(func() { _ = c.Close() })
	return c
}

// endsRefused fails unless records end with a refusal.
func endsRefused[R any](w *world, records iter.Seq2[R, error]) {
	w.Helper()
	var last error
	for _, last = range records {
	}
	if !errors.Is(last, trunkline.ErrNotAllowed) {
		w.Errorf("the last error is %v", last)
	}
}

func goClient(w *world) {
	w.do("TOPIC CREATE go.orders partitions=2", "TOPIC CREATE golog subjects=go.kept.*", "GROUP CREATE go.orders:q share=records ack=explicit start=earliest")
	m := &trunkline.Message{Key: []byte("k"), Value: []byte("x")}
	_, err := w.client(w.with("produce topic:go.kept.a")).PublishSync(w.patient(), "go.kept.a", m)
	w.must(err)
	writer := w.client(w.with("produce topic:go.orders"))
	_, err = writer.PublishSync(w.patient(), "go.orders", m)
	w.must(err)
	producer, err := writer.NewProducer(trunkline.WithIdempotence(true))
	w.must(err)
	_, err = producer.ProduceSync(w.patient(), "go.orders", m)
	w.must(err)
	if _, err = producer.ProduceSync(w.patient(), "golog", m); !errors.Is(err, trunkline.ErrNotAllowed) {
		w.Errorf("a record for another topic: %v", err)
	}

	u := w.add("go", "consume topic:go.orders")
	reader := w.client(u)
	sub, err := reader.Subscribe(w.patient(), "go.orders")
	w.must(err)
	plain, err := reader.NewConsumer(w.patient(), []string{"go.orders@earliest"})
	w.must(err)
	defer plain.Close()
	_, err = plain.Poll(w.patient(), 1)
	w.must(err)

	w.acl("ADD", u, "consume group:go")
	member, err := reader.NewGroupConsumer(w.patient(), "go", []string{"go.orders"})
	w.must(err)
	defer func() { _ = member.Close() }()
	records, err := member.Poll(w.patient(), 1)
	w.must(err)
	w.must(member.Commit(w.patient(), &records[0]))
	_, err = member.Lag(w.patient())
	w.must(err)

	w.acl("ADD", u, "consume group:go.orders:q")
	worker, err := reader.NewQueueConsumer(w.patient(), "go.orders:q")
	w.must(err)
	defer func() { _ = worker.Close() }()
	jobs, err := worker.Poll(w.patient(), 1)
	w.must(err)
	w.must(jobs[0].AckSync(w.patient()))

	w.acl("DELETE", u, "consume topic:go.orders")
	endsRefused(w, sub.Messages(w.patient()))
	endsRefused(w, member.Records(w.patient()))
	endsRefused(w, worker.Records(w.patient()))
	for err == nil {
		_, err = plain.Poll(w.patient(), 1)
	}
	if !errors.Is(err, trunkline.ErrNotAllowed) {
		w.Errorf("the consumer ends with %v", err)
	}
}

func commandLine(w *world) {
	w.do("TOPIC CREATE cli.orders", "TOPIC CREATE cli.secret", "TOPIC CREATE clilog subjects=cli.kept.*",
		"GROUP CREATE cli.orders:q share=records ack=explicit start=earliest")
	const reads = "consume topic:cli.orders"
	for _, test := range []struct {
		rules, command, want string
		code                 int
	}{
		{"produce topic:cli.orders", "pub cli.orders hello", "", 0},
		{"produce topic:cli.orders", "pub cli.orders", "", 0},
		{"produce topic:cli.kept.a", "pub cli.kept.a hello", "", 0},
		{reads, "sub cli.orders@earliest --exit", "hello\ninput", 0},
		{reads, "sub cli.*@earliest -c 1", "hello", 0},
		{reads, "get cli.orders", "hello", 0},
		{reads + "; consume group:cli", "sub cli.orders --group cli -c 2", "hello\ninput", 0},
		{reads + "; consume group:cli.orders:q", "sub cli.orders --group cli.orders:q --ack -c 1", "hello", 0},
		{reads, "topic ls", "cli.orders", 0},
		{reads, "pub cli.orders hello", "produce on topic:cli.orders", 4},
		{reads, "sub cli.orders --group cli", "consume on group:cli", 4},
		{reads, "sub cli.secre", "on topic:cli.secre", 4},
		{"consume topic:cli.secre", "topic info cli.secre", "UNKNOWN_TOPIC", 5},
	} {
		cmd := exec.CommandContext(w.patient(), harness.Binary("trunkline"), append(strings.Fields(test.command), "--server", w.at.Client)...)
		cmd.Env = append(os.Environ(), "TRUNKLINE_TOKEN="+w.with(strings.Split(test.rules, "; ")...).token, "HOME="+w.TempDir(), "XDG_CONFIG_HOME=")
		cmd.Stdin = strings.NewReader("input\n")
		out, _ := cmd.CombinedOutput()
		if w.lacks(string(out), "cli.secret"); cmd.ProcessState.ExitCode() != test.code || !strings.Contains(string(out), test.want) {
			w.Errorf("%s with %s: exit code %d: %s", test.command, test.rules, cmd.ProcessState.ExitCode(), out)
		}
	}
}
