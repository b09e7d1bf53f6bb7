package standby

import (
	"fmt"
	"testing"
)

const standbyLogin = "user: copier, password: a-long-password"

// as returns the beginning of a command that logs in.
func as(user string) string {
	return fmt.Sprintf("export TRUNKLINE_USER=%s TRUNKLINE_PASSWORD=a-long-password; ", user)
}

// addUsers gives the primary the administrator root, and the user for the mirror.
func (p *pair) addUsers() {
	p.atPrimary("echo a-long-password >password; trunkline user add root --admin --password-file password; " + as("root") +
		"trunkline user add copier --password-file password; trunkline acl add copier backup cluster")
}

func TestUsersFollowThePrimaryAndLocalUsersStay(t *testing.T) {
	p := start(t)
	p.addUsers()
	p.atPrimary(as("root") + "trunkline pub t 1; trunkline pub secret 1; trunkline acl add '*' consume topic:secret --deny; " +
		"for u in shop twin; do trunkline user add $u --password-file password; trunkline acl add $u consume 'topic:>'; done")
	p.copyCluster(standbyLogin)
	p.await("this cluster has none")
	p.run("! trunkline topic info t")
	p.configure("mirrors: []")
	p.run("trunkline user add local --admin --password-file password; " + as("local") + "trunkline user add twin --password-file password")
	p.copyCluster(standbyLogin)
	p.eventually(as("shop") + "trunkline get t/0@0")
	p.run(as("shop")+"! trunkline get secret/0@0", "NOT_ALLOWED")
	p.run(as("twin")+"! trunkline get t/0@0", "NOT_ALLOWED")
	p.eventually(as("root")+"trunkline mirror info primary", "user twin is not copied")
	p.run(as("root")+"! trunkline user alter shop --connections 1", "read-only")
	p.run(as("root")+"! trunkline acl add '*' consume topic:t", "read-only")
	p.run(p.check(), "user twin is not copied")

	p.atPrimary(as("root") + "trunkline user rm shop --yes; trunkline user rm twin --yes")
	p.eventually(as("shop") + "! trunkline user whoami")
	p.run(as("twin") + "trunkline user whoami")
}

func TestUsersKeepFollowingAfterASwitchover(t *testing.T) {
	p := start(t)
	p.addUsers()
	p.atPrimary(as("root") + "trunkline pub t 1; trunkline user add shop --password-file password")
	p.run("trunkline user add local --admin --password-file password")
	p.console.Set("TRUNKLINE_USER", "root")
	p.console.Set("TRUNKLINE_PASSWORD", "a-long-password")
	p.link(standbyLogin)
	p.run(as("copier")+"! trunkline mirror switchover primary", "administrator")
	p.run("trunkline mirror switchover primary; trunkline user rm shop --yes; trunkline user alter root --connections 77")
	p.eventually("trunkline user ls --json -s $PRIMARY", `"connections":77`, `"local"`)
	p.eventually(as("shop") + "! trunkline user whoami -s $PRIMARY")
	p.atPrimary("trunkline mirror switchover standby; trunkline user alter root --connections 78")
	p.eventually("trunkline user ls --json", `"connections":78`)
}

func TestMirrorWithoutUsersCopiesNone(t *testing.T) {
	p := start(t)
	p.addUsers()
	p.atPrimary(as("root") + "trunkline pub t 1; trunkline user add weak --password-file password; trunkline acl add weak consume 'topic:>'")
	p.run("trunkline user add local --admin --password-file password")
	p.copyCluster("user: weak, password: a-long-password")
	p.eventually(as("local")+"trunkline mirror info primary", "needs the permission backup")
	p.copyCluster(standbyLogin, "users: false")
	p.eventually(as("local") + "trunkline get t/0@0")
	p.run(as("root") + "! trunkline user whoami")
}
