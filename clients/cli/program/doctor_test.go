package program

import (
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/target"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/shell"
	"github.com/trunkline-mq/trunkline/clients/internal/scripted"
)

// alone is the question for the cluster, with the answer of a server that has none.
var alone = "> CLUSTER INFO\n" +
	data(`{"cluster":"c","controller":null,"level":0,"brokers":[{"id":1,"host":"127.0.0.1","port":1,"state":"running","partitions":0}],"offline":[]}`)

// doctor requests only the HTTP address that the server advertises, and replaces a wildcard host with the host that the
// client connected to.
func TestDoctorRequestsHTTPAddressOfServer(t *testing.T) {
	ready := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/readyz" {
			w.WriteHeader(http.StatusNotFound)
		}
	}))
	defer ready.Close()
	at := ready.Listener.Addr().String()
	_, port, err := net.SplitHostPort(at)
	if err != nil {
		t.Fatal(err)
	}
	says := "ok    health      http://" + at + "/readyz reports ready\n"
	for name, tc := range map[string]struct{ peers, http, want string }{
		"its address":   {`"host":"127.0.0.1","client_ip":"127.0.0.1"`, at, says},
		"all addresses": {`"host":"10.0.0.1","client_ip":"10.0.0.2"`, "[::]:" + port, says},
		"a forwarded port": {
			`"host":"b2","port":1,"client_ip":"10.0.0.2"`, "[::]:" + port,
			"note  health      not checked: the server's port 1 is ",
		},
		"all addresses of one kind":      {`"host":"10.0.0.1","client_ip":"10.0.0.2"`, "0.0.0.0:" + port, says},
		"its own machine, which is ours": {`"host":"10.0.0.1","client_ip":"10.0.0.1"`, at, says},
		"its own machine, which is not": {
			`"host":"10.0.0.1","client_ip":"10.0.0.2"`, at,
			"warn  health      not checked: the server accepts HTTP from its own machine only, at " + at + "\n",
		},
		"nowhere, or it does not say": {
			`"host":"127.0.0.1","client_ip":"127.0.0.1"`, "",
			"warn  health      not checked: the server names no address for HTTP\n",
		},
		"something that cannot be looked": {
			`"host":"127.0.0.1","client_ip":"127.0.0.1"`, "soon",
			"warn  health      not checked: the server names no address for HTTP\n",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Chdir(t.TempDir()) // where no data directory is
			script := strings.Replace(named, `"cluster":"c"`, `"cluster":"c","http":"`+tc.http+`"`, 1)
			script = strings.Replace(script, `"proto":1,`, `"proto":1,`+tc.peers+`,`, 1)
			script += alone + noPlugins + "> TOPIC LIST\n" + data(`{"topics":[]}`) + "> GROUP LIST\n" + data(`{"groups":[]}`) + noTransactionsOrBridges
			got := runWith(t, t.Context(), nil, "doctor", "-s", scripted.Start(t, script))
			if got.code != 0 || !strings.Contains(got.out, tc.want) || strings.Count(got.out, "  health  ") != 1 {
				t.Errorf("%+v, want %q", got, tc.want)
			}
		})
	}
}

// Only the exact response "ok\n" identifies a Trunkline server, so that other web servers are not mistaken for it.
func TestOnlyServersOwnHTTPPortIsRecognized(t *testing.T) {
	for text, want := range map[string]bool{"ok\n": true, "ok": false, "ok\nand more": false, "<html>": false} {
		web := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write([]byte(text)) }))
		at := web.Listener.Addr().String()
		if got := shell.HTTPPort(t.Context(), &target.Target{URL: "127.0.0.1:1, trunkline://" + at}); (got == at) != want || got != "" && !want {
			t.Errorf("%q: %q", text, got)
		}
		web.Close()
	}
}

// The cluster check already reports the partition with its broker, so the topics check must not repeat it.
func TestDoctorReportsAnOfflinePartitionOnce(t *testing.T) {
	t.Chdir(t.TempDir()) // where no data directory is
	const topic = `{"name":"t","partitions":[{"partition":0,"leader":2,"state":"down",` +
		`"error":"STORAGE_UNAVAILABLE","log_start":0,"high_watermark":3,"log_end":3,"bytes":99,"segments":1}]}`
	script := named +
		"> CLUSTER INFO\n" + data(`{"cluster":"c","controller":1,"level":1,"brokers":[{"id":1,"host":"a","port":1,"state":"running","partitions":0},`+
		`{"id":2,"host":"b","port":1,"state":"down","reason":"EOF","partitions":1}],"offline":[{"topic":"t","partition":0,"leader":2,"reason":"gone"}]}`) +
		noPlugins + "> TOPIC LIST\n" + data(`{"topics":[`+topic+`]}`) + "> TOPIC INFO t\n" +
		data(topic) + "> GROUP LIST\n" + data(`{"groups":[]}`) + noTransactionsOrBridges
	got := runWith(t, t.Context(), nil, "doctor", "--http", "-", "-s", scripted.Start(t, script))
	want := "fail  cluster     broker 2 is down or cannot be reached: EOF; partitions that are offline with it: 1\n"
	if got.code != shell.ExitUnhealthy || !strings.Contains(got.out, want) || strings.Contains(got.out, "  topics  ") {
		t.Errorf("%+v, want %q", got, want)
	}
}

func TestDoctorReportsAnEarlyTopicOnce(t *testing.T) {
	t.Chdir(t.TempDir()) // where no data directory is
	const topic = `{"name":"t","settings":{"replicas":1,"storage":"filelog"},"partitions":[]}`
	for _, problem := range []string{"", `{"kind":"early_topics","broker":1,"what":"t has one replica"}`} {
		script := named +
			"> CLUSTER INFO\n" + data(`{"cluster":"c","level":1,"brokers":[{"id":1},{"id":2},{"id":3}],"problems":[`+problem+`]}`) +
			noPlugins + "> TOPIC LIST\n" + data(`{"topics":[`+topic+`]}`) + "> TOPIC INFO t\n" +
			data(topic) + "> GROUP LIST\n" + data(`{"groups":[]}`) + noTransactionsOrBridges
		got := runWith(t, t.Context(), nil, "doctor", "--http", "-", "-s", scripted.Start(t, script))
		if strings.Count(got.out, "has one replica") != 1 {
			t.Errorf("%s: %+v", problem, got)
		}
	}
}

var noPlugins = "> PLUGIN LIST\n" + data(`{"plugins":[]}`)

// noTransactionsOrBridges ends the script of a server for trunkline doctor.
var noTransactionsOrBridges = "> TXN LIST\n" + data(`{"transactions":[]}`) + "> BRIDGE LIST\n" + data(`{"bridges":[]}`) +
	"> MIRROR LIST\n" + data(`{"mirrors":[]}`) + "> USER OWNED\n" + data(`{}`) + "> CLUSTER SCHEMAS\n" + data(`{"configured":false}`) +
	"> CLUSTER PROVIDERS\n" + data(`{"has_users":false}`)
