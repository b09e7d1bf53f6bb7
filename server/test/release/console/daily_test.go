package console

import (
	"fmt"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
)

func TestBucketsAsKeysAndFiles(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	b := newTab(t, s)
	b.open("/buckets", "No buckets")
	ctx := t.Context()
	js, err := scenario.NewJetStream(scenario.DialNATS(t, s))
	b.check(err)
	config, err := js.CreateKeyValue(ctx, jetstream.KeyValueConfig{Bucket: "config", History: 5})
	b.check(err)
	put := func(key, value string) {
		_, err := config.PutString(ctx, key, value)
		b.check(err)
	}
	put("feature.checkout", markup)
	b.check(config.Delete(ctx, "feature.checkout"))
	put("feature.checkout", `{"enabled":true,"share":0.25}`)
	for i := range 55 {
		put(fmt.Sprintf("table.%02d", i), "free")
	}
	menus, err := js.CreateObjectStore(ctx, jetstream.ObjectStoreConfig{Bucket: "menus"})
	b.check(err)
	file, err := menus.PutString(ctx, "lunch & tea.html", markup)
	b.check(err)
	_, err = menus.AddLink(ctx, "today", file)
	b.check(err)

	b.open("/buckets", "config keys KV_config 5", "menus files")
	b.looksWhole("buckets")
	b.follow("config", "table.48")
	b.looksWhole("keys")
	b.follow("Next", "table.49", "table.54")
	b.open("/topics/KV_config")
	b.follow("Keys")
	b.follow("feature.checkout", "Revision 3", `"enabled": true`, "deleted", markup)
	b.looksWhole("key")
	b.follow("2", "The key is deleted")
	b.open("/buckets/menus/files", "link to menus/lunch & tea.html")
	b.looksWhole("files")
	b.eval(`fetch(document.querySelector("td a").href).then(async r => window.got = r.headers.get("Content-Disposition") + await r.text())`)
	b.await("window.got === %q", `attachment; filename="lunch & tea.html"`+markup)
}

func TestAddUsersAndRules(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	b := newTab(t, s)
	b.open("/users")
	b.follow("Add user", "enables authentication")
	b.looksWhole("new-user")
	b.fill("name", "root")
	b.fill("password", "tea time")
	b.follow("Add user", "passwords differ")
	b.fill("password", "tea time")
	b.fill("again", "tea time")
	b.follow("Add user", "was added")
	b.follow("Log in")
	b.logIn("root", "tea time", "may do everything")

	b.open("/new-user")
	b.fill("name", "shop")
	b.eval(`document.querySelector("[name=token]").click()`)
	b.follow("Add user", "Copy it now")
	b.looksWhole("added-user")
	token := b.eval(`document.getElementById("token").value`)
	b.follow("Add its rules", "No rules")
	b.fill("resource", "topic:orders")
	b.follow("Add rule", "has no action")
	b.eval(`document.querySelectorAll("[value=produce], [value=create]").forEach(box => box.click())`)
	b.follow("Add rule", "allow produce topic:orders", "allow create topic:orders", "no topic matches")
	b.looksWhole("rules")
	dial(t, s, "AUTH "+token, "SEND orders one tea")
	b.follow("Remove…", "This removes the rule that allows")
	b.looksWhole("remove-rule")
	b.follow("Cancel", "allow produce topic:orders", "allow create topic:orders")
	b.follow("Remove…")
	b.follow("Remove rule", "The rules were changed")
	b.follow("Remove…")
	b.follow("Remove rule", "No rules")
}
