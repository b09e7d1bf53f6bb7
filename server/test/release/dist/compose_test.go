package dist

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/testenv"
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
	path := filepath.Join(checkout, "packaging", "compose", file)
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
