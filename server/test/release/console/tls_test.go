package console

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/go-rod/rod/lib/proto"

	"github.com/trunkline-mq/trunkline/internal/testcert"
	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// visitor requests pages without the browser, which takes a client certificate only from the store of its user.
type visitor struct {
	*tab
	client *http.Client
}

func (b *tab) visitor(ca *testcert.CA, certs ...testcert.Cert) visitor {
	return visitor{b, &http.Client{Transport: &http.Transport{TLSClientConfig: ca.Config(certs...), DisableKeepAlives: true}}}
}

// begin returns the body of a page, which is closed with the test.
func (v visitor) begin(path string) io.Reader {
	answer, err := v.client.Get(v.base + path)
	v.check(err)
	v.t.Cleanup(func() { _ = answer.Body.Close() })
	return answer.Body
}

func (v visitor) gets(path, text string) bool {
	page, err := io.ReadAll(v.begin(path))
	v.check(err)
	return strings.Contains(string(page), text)
}

func TestConsoleWorksOverHTTPS(t *testing.T) {
	t.Parallel()
	ca := testcert.NewCA(t)
	s := harness.StartIn(t, append(ca.Env(ca.Server(t)), rarePings...))
	if want := `"url":"https://` + s.HTTP + `/"`; !strings.Contains(s.Stderr(), want) {
		t.Errorf("the log lacks %s:\n%s", want, s.Stderr())
	}
	b, root := newTab(t, s), dial(t, s)
	b.check(root.StartTLS(ca.Config()))
	root.must("SEND orders one tea", "USER ADD root admin=true password=secret certificate=root.example.com")
	root = dial(t, s)
	b.check(root.StartTLS(ca.Config()))
	root.must("AUTH root secret")

	b.open("/", "use https://")
	b.base = "https://" + s.HTTP
	b.check(proto.SecuritySetIgnoreCertificateErrors{Ignore: true}.Call(b.page)) // the browser lacks the test's authority
	b.open("/topics/orders/publish", "Password or token")
	b.logIn("root", "secret", "Logged in as root")
	if cookies, err := b.page.Cookies(nil); err != nil || len(cookies) != 1 || !cookies[0].Secure {
		t.Errorf("the cookies are %+v, %v", cookies, err)
	}
	b.fill("value", "two coffees")
	b.follow("Publish", "The record was stored")
	b.open("/topics/orders/tail", "two coffees")
	root.must("SEND orders three cakes")
	b.shows("three cakes")
	b.follow("Log out", "Password or token")

	known := b.visitor(ca, ca.Client(t, "root.example.com"))
	if !known.gets("/topics/orders", "one tea") || known.gets("/", "Log out") {
		t.Error("the certificate of a user is no login, or one that can be ended")
	}
	if !b.visitor(ca, ca.Client(t, "other.example.com")).gets("/topics/orders", "Password or token") {
		t.Error("a certificate without a user does not get the form")
	}
	stopSearch(b, root, known, b.visitor(ca, ca.Client(t, "slow.example.com")))
}

// stopSearch stops a search that a quota keeps running for minutes. That frees its place among the broker's searches.
func stopSearch(b *tab, root conn, fast, slow visitor) {
	root.must("USER ADD slow password=tea certificate=slow.example.com bytes_out=32KiB", "ACL ADD slow consume topic:quotes")
	for range 200 {
		root.must(fmt.Sprintf("PUB quotes %d\r\n%s", 8<<10, strings.Repeat("'", 8<<10))) // a page needs five bytes for each
	}
	b.open("/topics/quotes?text=%27")
	b.logIn("slow", "tea", "Stop")
	for range 3 {
		slow.begin("/topics/quotes/search/events?text=%27")
	}
	const another = "/topics/orders/search/events?text=tea"
	harness.Eventually(b.t, "the broker runs four searches", func() bool { return fast.gets(another, "runs 4 of these") })
	b.press("Stop")
	b.shows("Stopped.", "Start again")
	b.lacks("Connecting")
	harness.Eventually(b.t, "the stopped search has ended", func() bool { return fast.gets(another, "is complete") })
}
