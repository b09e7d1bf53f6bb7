package backup

import (
	"testing"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
)

func TestRestoreKeepsSharedRulesAndKafkaSettings(t *testing.T) {
	from, to, dir := pair(t)
	from.run("trunkline pub a x && trunkline pub b x", 0)
	from.run("trunkline group create g --set session_timeout=7m --set heartbeat_interval=13s", 0)
	_, root, err := from.AddUser(patient(t), "root", trunkline.UserAdmin(true), trunkline.UserToken(true))
	must(t, err)
	from = connect(t, from.url, trunkline.WithToken(root))
	_, shop, err := from.AddUser(patient(t), "shop", trunkline.UserToken(true))
	must(t, err)
	asRoot, asShop := "export TRUNKLINE_TOKEN="+root+"; ", "export TRUNKLINE_TOKEN="+shop+"; "
	const allowed, denied = "'*' consume 'topic:>'", "'*' consume topic:b --deny"
	from.run(asRoot+"trunkline acl add "+allowed+" && trunkline acl add "+denied+" && trunkline backup "+dir, 0)

	restore := asRoot + "trunkline restore " + dir
	to.run("trunkline restore "+dir, 0)
	to.run(asRoot+"trunkline group info g --json", 0, `"7m"`, `"13s"`)
	to.run(asShop+"trunkline get a", 0, "x")
	to.run(asShop+"trunkline get b", 4)

	// An existing user gains no right.
	to.run(asRoot+"trunkline acl rm "+allowed+" && trunkline acl rm "+denied, 0)
	to.run(restore, 0, "are not restored")
	to.run(asShop+"trunkline get a", 4)

	// No user returns without its denials.
	to.run(asRoot+"trunkline acl add "+allowed, 0)
	_, err = connect(t, to.url, trunkline.WithToken(root)).Command(patient(t), "USER DELETE shop", nil)
	must(t, err)
	to.run(restore, 2, "deny consume on topic:b")
	to.run(asRoot+"trunkline acl add "+denied, 0)
	to.run(restore, 0)
	to.run(asShop+"trunkline get a", 0, "x")
}
