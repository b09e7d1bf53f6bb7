//go:build linux

package inside

import (
	"os"
	"strings"
	"testing"
)

const (
	configFile = "/etc/trunkline/trunkline.yaml"
	mainPID    = "systemctl show --value -p MainPID trunkline"
	// isReady fails while the server of the package does not serve clients.
	isReady = "curl -sSf 127.0.0.1:8766/readyz"
)

func TestSystemd(t *testing.T) {
	t.Setenv("DEBIAN_FRONTEND", "noninteractive")
	showOnFailure(t, "journalctl -o cat -n 80 -u trunkline")
	install := openGuide(t, "install.md").quote("apt install ./bin/dist/trunkline_*.deb")

	sh(t, "apt install -y ./previous.deb")
	awaitSuccess(t, isReady)
	previous := sh(t, "trunkline-server --version")
	sh(t, `trunkline topic create orders; trunkline pub orders first; trunkline pub orders second
		trunkline sub orders --group billing --count 1
		trunkline schedule enable JOBS 'jobs.>'; trunkline pub jobs.mail later --at 2100-01-01T00:00Z
		echo '# changed here' >>`+configFile)

	upgradeExposedServer(t, install+" -y -o Dpkg::Options::=--force-confold")
	current := sh(t, "trunkline-server --version")
	if current == previous {
		t.Fatalf("the upgrade has kept %s", previous)
	}
	expect(t, "/proc/$("+mainPID+")/exe --version", current)
	number, _, _ := strings.Cut(strings.Fields(current)[1], "+")
	sh(t, "dpkg --compare-versions $(dpkg-query -W -f '${Version}' trunkline) lt "+number) // so the release is an upgrade
	sh(t, "grep 'changed here' "+configFile)
	expect(t, "trunkline sub orders --group billing --count 1 2>/dev/null", "second")
	checkData(t)

	checkReload(t)
	checkVoterAndTiering(t)
	sh(t, "kill -9 $("+mainPID+")")
	awaitSuccess(t, "[ $(systemctl show --value -p NRestarts trunkline) = 1 ] && "+isReady)
	checkData(t)
	checkRemoval(t, install+" -y")
}

// upgradeExposedServer upgrades a server whose configuration the new version refuses, and again after the correction.
func upgradeExposedServer(t *testing.T, install string) {
	const dropIn = "/etc/systemd/system/trunkline.service.d/listen.conf"
	writeFile(t, dropIn, "[Service]\nEnvironment=TRUNKLINE_LISTEN=0.0.0.0:8765\n")
	sh(t, "systemctl daemon-reload; systemctl restart trunkline")
	awaitSuccess(t, isReady)
	pid := sh(t, mainPID)
	expect(t, install+" 2>&1", "…the service was not restarted…")
	expect(t, mainPID, pid)
	sh(t, isReady)

	sh(t, "rm "+dropIn+"; "+install+" --reinstall")
	awaitSuccess(t, isReady)
}

func checkData(t *testing.T) {
	t.Helper()
	expect(t, "trunkline sub orders@earliest --exit", "first\nsecond")
	expect(t, "trunkline schedule ls JOBS", "…jobs.mail…2100-01-01…")
	sh(t, "trunkline doctor")
}

func checkReload(t *testing.T) {
	pid := sh(t, mainPID)
	sh(t, "echo 'topics: {defaults: {retention.time: 30d}}' >>"+configFile)
	sh(t, openGuide(t, "configure.md").quote("systemctl reload trunkline"))
	awaitSuccess(t, "journalctl -u trunkline | grep 'configuration reloaded'")
	expect(t, "trunkline topic create later; trunkline topic info later", "…30d…")
	expect(t, mainPID, pid)
}

// checkVoterAndTiering converts the server to a cluster of one voter. Its object storage is outside the data directory.
func checkVoterAndTiering(t *testing.T) {
	cluster := openGuide(t, "cluster.md")
	cluster.play("> /etc/trunkline/cluster-secret")
	sh(t, `install -d -o trunkline /srv/bucket; cat >>`+configFile+` <<END
advertise: 127.0.0.1:8765
cluster: {voters: ["127.0.0.1:8765"], secret_file: /etc/trunkline/cluster-secret}
tier: {url: "file:///srv/bucket"}
END`)
	inSandbox := "nsenter --mount --target $(" + mainPID + ") touch /srv/bucket/file 2>&1 || true"
	expect(t, inSandbox, "…Read-only file system")
	writeFile(t, "/etc/systemd/system/trunkline.service.d/override.conf", "[Service]\nReadWritePaths=/srv/bucket\n")
	sh(t, "systemctl daemon-reload; "+cluster.quote("systemctl restart trunkline"))
	awaitSuccess(t, isReady)
	expect(t, "grep -E '^(CapEff|NoNewPrivs|Seccomp):' /proc/$("+mainPID+")/status", "CapEff:\t0000000000000000\nNoNewPrivs:\t1\nSeccomp:\t2")
	sh(t, "test -d /var/lib/trunkline/meta/quorum")

	tiering := openGuide(t, "tiering.md")
	tiering.play("topic create events --set tier=on")
	tiering.play("pub events 'long ago'")
	tiering.play(`"local_start":1`)
	checkData(t)
}

func checkRemoval(t *testing.T, install string) {
	sh(t, "apt remove -y trunkline; test -e "+configFile)
	if out, err := try("pgrep -u trunkline -a"); err == nil {
		t.Fatalf("processes outlast the package:\n%s", out)
	}
	sh(t, install)
	awaitSuccess(t, isReady)
	checkData(t)

	sh(t, "rm -r /etc/trunkline/cluster-secret /etc/systemd/system/trunkline.service.d")
	expect(t, "apt purge -y trunkline", "…the topics in /var/lib/trunkline were kept…")
	_, err := os.Stat("/var/lib/trunkline/meta.properties")
	must(t, err)
	sh(t, "rm -r /var/lib/trunkline && userdel trunkline")

	sh(t, install)
	awaitSuccess(t, isReady)
	expect(t, "systemctl is-enabled trunkline; stat -c '%U:%G %a' /var/lib/trunkline", "enabled\ntrunkline:trunkline 750")
	expect(t, "trunkline pub notes hello", "notes/0@0 disk…")
	sh(t, "systemctl stop trunkline; find /var/lib/trunkline -mindepth 1 -delete; apt purge -y trunkline")
	left := sh(t, "find /etc /usr /var -name '*trunkline*' -not -path '/var/log/*'; grep trunkline /etc/passwd || true")
	if strings.TrimSpace(left) != "" {
		t.Errorf("a purge leaves\n%s", left)
	}
}
