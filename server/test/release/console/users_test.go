package console

import (
	"encoding/json"
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness"
)

func (b *tab) logIn(user, secret string, texts ...string) {
	b.t.Helper()
	b.fill("user", user)
	b.fill("secret", secret)
	b.follow("Log in", texts...)
}

func TestUserWithFewPermissions(t *testing.T) {
	t.Parallel()
	s := harness.StartIn(t, rarePings)
	b := newTab(t, s)
	b.open("/", "No topics", "No groups")
	b.looksWhole("empty")
	dial(t, s, "SEND orders one tea", "SEND payroll secret", "SEND tips two euros", "GROUP CREATE billing", "GROUP SEEK billing orders@0", "GROUP CREATE wages",
		"USER ADD root admin=true password=secret")
	root := dial(t, s, "AUTH root secret")
	var clerk struct {
		Token string `json:"new_token"`
	}
	b.check(json.Unmarshal([]byte(root.must("USER ADD clerk password=tea token=true")), &clerk))
	root.must("ACL ADD clerk consume topic:orders", "ACL ADD clerk produce topic:tips", "ACL ADD clerk describe group:billing")

	b.open("/topics/orders?from=0", "Password or token")
	b.lacks("one tea")
	b.logIn("clerk", "coffee", "is wrong")
	b.looksWhole("login")
	b.logIn("clerk", "tea", "Logged in as clerk", "oldest first", "one tea")
	b.lacks("Publish", "Brokers")
	b.await(`!document.cookie.includes("session")`)
	for _, path := range []string{"/", "/topics", "/groups", "/users"} {
		b.open(path)
		b.await("!document.body.innerText.includes('Running the checks')")
		b.lacks("payroll", "wages", "root", "NOT_ALLOWED", "not checked")
	}
	b.open("/users/clerk", "allow consume topic:orders")
	b.looksWhole("user")
	for _, path := range []string{
		"/topics/payroll", "/topics/payroll/records/0/0", "/topics/tips", "/topics/tips/tail",
		"/topics/tips?text=two", "/topics/tips/records/0/0", "/groups/wages",
		"/groups/billing/seek?to=0", "/groups/billing/redrive", "/users/root", "/moves", "/plugins", "/bridges", "/mirrors", "/connections", "/brokers",
	} {
		b.open(path, "Not allowed")
		b.lacks("secret", "two euros")
	}
	b.looksWhole("forbidden")
	b.open("/topics/orders/settings", "you need the alter permission")
	b.refuses("/topics/orders/alter?set.sync=never", "")
	b.refuses("/topics/orders/publish", "value=x")
	b.refuses("/topics/orders/delete", "confirm=orders")
	b.open("/topics/tips/publish")
	b.follow("Publish", "The record was stored")

	b.open("/topics/orders/tail", "one tea")
	root.must("ACL DELETE clerk consume topic:orders")
	b.shows("Not allowed")
	root.must("USER ALTER clerk password=cake")
	b.open("/groups", "Password or token")
	b.logIn("", clerk.Token, "Logged in as clerk", "billing")
	b.follow("Log out", "Password or token")
	b.open("/users", "Password or token")
	b.logIn("root", "secret", "root administrator", "clerk password, token")
	b.looksWhole("users")
}

func TestFormOutlastsItsSession(t *testing.T) {
	t.Parallel()
	s := harness.StartIn(t, rarePings)
	b := newTab(t, s)
	dial(t, s, "SEND orders one tea", "USER ADD root admin=true password=secret")
	b.open("/topics/orders/publish", "Password or token")
	b.logIn("root", "secret", "Logged in as root")
	b.await(`!!(document.querySelector("[name=value]").value = "a long correction")`)
	b.await(`fetch("/logout", {method: "POST"}).then((r) => r.ok)`)
	b.follow("Publish", "Log in again", "a long correction")
	b.looksWhole("unsent-form")
	b.await(`fetch("/login", {method: "POST", body: new URLSearchParams("user=root&secret=secret")}).then((r) => r.ok)`)
	b.follow("Send the form again", "The record was stored", "a long correction")
}
