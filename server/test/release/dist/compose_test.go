package dist

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/testenv"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/manual"
)

// composeService is a service as docker-compose config prints it.
type composeService struct {
	Image       string
	Environment map[string]string
	Ports       []struct {
		HostIP    string `json:"host_ip"`
		Published string
		Target    int
	}
}

func readCompose(t *testing.T, file string) map[string]composeService {
	t.Helper()
	var project struct{ Services map[string]composeService }
	path := filepath.Join(checkouts[0], "packaging", "compose", file)
	decode(t, output(t, "env", "TRUNKLINE_CLUSTER_SECRET=0123456789abcdef", testenv.Program(t, "docker-compose"), "-f", path, "config", "--format", "json"),
		&project)
	return project.Services
}

func (s composeService) env() (all []string) {
	for name, value := range s.Environment {
		all = append(all, name+"="+value)
	}
	return all
}

// checkAddresses checks that ports stay on loopback, and that each advertised address leads to its listener.
func (s composeService) checkAddresses(t *testing.T, name string) {
	t.Helper()
	listeners := map[string]string{} // by published address
	for _, p := range s.Ports {
		if p.HostIP != "127.0.0.1" {
			t.Errorf("%s publishes %+v", name, p)
		}
		listeners[p.HostIP+":"+p.Published] = fmt.Sprint("0.0.0.0:", p.Target)
	}
	if inside, outside, ok := strings.Cut(s.Environment["TRUNKLINE_KAFKA_ADVERTISE"], ","); ok {
		want := "0.0.0.0" + strings.TrimPrefix(inside, name) + "," + listeners[outside]
		if got := s.Environment["TRUNKLINE_KAFKA_LISTEN"]; got != want {
			t.Errorf("%s listens on %s, and its clients arrive at %s", name, got, want)
		}
	}
}

func TestComposeFilesConfigureValidServers(t *testing.T) {
	c := unpackImage(t)
	for file, want := range map[string]int{"compose.yaml": 1, "cluster.yaml": 3, "voters.yaml": 3} {
		servers := 0
		for name, service := range readCompose(t, file) {
			service.checkAddresses(t, name)
			if service.Image != "trunkline:latest" {
				continue
			}
			servers++
			check := exec.Command("chroot", c.root, c.Entrypoint[0], "-t")
			check.Env = slices.Concat(c.Env, service.env())
			if out, err := check.CombinedOutput(); err != nil || strings.Contains(string(out), "warning") {
				t.Errorf("%s: %v: %s", name, err, out)
			}
		}
		if servers != want {
			t.Errorf("%s has %d servers", file, servers)
		}
	}
}

func TestComposeServerServesRecordsAndTheConsole(t *testing.T) {
	c := unpackImage(t)
	c.Env = append(c.Env, readCompose(t, "compose.yaml")["trunkline"].env()...)
	c.start(t)
	network := fmt.Sprintf("--net=/proc/%d/ns/net", c.server.Process.Pid)
	const address = "192.0.2.1" // requests through a published port do not come from loopback
	output(t, "nsenter", network, "ip", "address", "add", address, "dev", "lo")
	for host, want := range map[string]string{"127.0.0.1:8766": "200", "page.example:8766": "403"} {
		got := output(t, "nsenter", network, testenv.Program(t, "curl"), "-s", "--noproxy", "*", "-o", os.DevNull, "-w", "%{http_code}",
			"-H", "Host: "+host, "http://"+address+":8766/")
		if got != want {
			t.Errorf("the console at %s answers %s, want %s", host, got, want)
		}
	}
	c.checkRecords(t, "127.0.0.1:8765")
}

// The test emulates each Docker command of docs/guides/containers.md.
func TestContainerGuideBacksUpAndRestores(t *testing.T) {
	server, client := unpackImage(t), unpackImage(t)
	server.Env = append(server.Env, readCompose(t, "compose.yaml")["trunkline"].env()...)
	var steps []harness.Step
	for _, block := range manual.Blocks(t, filepath.Join(checkouts[0], "docs/guides/containers.md")) {
		steps = append(steps, harness.Steps(t, block.Text)...)
	}
	for _, step := range steps {
		var cmd *exec.Cmd
		inServer, isExec := strings.CutPrefix(step.Command, "docker exec trunkline-trunkline-1 ")
		_, inClient, isRun := strings.Cut(step.Command, "--entrypoint trunkline trunkline:latest ")
		switch {
		case strings.HasSuffix(step.Command, "compose.yaml up -d --wait"):
			server.start(t)
			continue
		case step.Command == "mkdir backups":
			cmd = exec.Command("install", "-d", "-o", "1000", filepath.Join(client.root, "backups"))
		case isExec:
			cmd = server.command(strings.Fields(inServer)...)
		case isRun:
			network := fmt.Sprintf("--net=/proc/%d/ns/net", server.server.Process.Pid)
			enter := []string{network, "--root=" + client.root, "--setuid=1000", "--setgid=1000", "trunkline"}
			cmd = exec.Command("nsenter", append(enter, strings.Fields(inClient)...)...)
			cmd.Env = client.Env
		default:
			t.Fatalf("no test runs %q", step.Command)
		}
		if out, err := cmd.CombinedOutput(); err != nil || !harness.Matches(strings.TrimSpace(step.Want), strings.TrimSpace(string(out))) {
			t.Fatalf("%s: %v\n%swant\n%s", step.Command, err, out, step.Want)
		}
	}
}
