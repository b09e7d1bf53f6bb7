// Package login follows the guide to single sign-on with a real Keycloak, and then logs in with client libraries and
// with Chromium.
package login

import (
	"cmp"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/testenv"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/manual"
	"github.com/trunkline-mq/trunkline/server/test/harness/tokenclients"
)

func TestMain(m *testing.M) { os.Exit(harness.Main(m)) }

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func run(t *testing.T, c *harness.Console, command string) string {
	t.Helper()
	out, code := c.Run(t, command)
	if code != "0" {
		t.Fatalf("%s: exit code %s\n%s", command, code, out)
	}
	return strings.TrimSpace(out)
}

// site is the result of the guide.
type site struct {
	keycloak keycloak
	server   *harness.Server
	admin    *harness.Console
	files    map[string]string // the guide's files by name
}

// The subtests share one Keycloak, because its start is slow.
func TestKeycloak(t *testing.T) {
	// Otherwise, Keycloak and Chromium connect to the machine's D-Bus.
	for _, name := range []string{"DBUS_SYSTEM_BUS_ADDRESS", "DBUS_SESSION_BUS_ADDRESS"} {
		t.Setenv(name, "unix:path="+filepath.Join(t.TempDir(), "none"))
	}
	s := followGuide(t)
	t.Run("clients", func(t *testing.T) {
		prepareForClients(t, s.admin, "1")
		o := s.clientOptions(s.server.Kafka, s.server.Client)
		o.Properties = map[string]string{tokenclients.Java: s.files["java.properties"], tokenclients.Confluent: s.files["confluent-kafka.properties"]}
		tokenclients.Check(t, o)
	})
	t.Run("console", s.logInToConsole)
	t.Run("cli", s.logInWithCLI)
	t.Run("cluster", s.loseNothingWithShortTokens)
	expectNoToken(t, s.server.Stderr())
}

// kubernetesSection is tested by package kubernetes.
var kubernetesSection = regexp.MustCompile(`(?s)\n## Kubernetes\n.*?\n## `)

func followGuide(t *testing.T) *site {
	testenv.Program(t, "curl")
	s := &site{keycloak: startKeycloak(t), files: map[string]string{}}
	dir := t.TempDir()
	page, config := filepath.Join(dir, "sso.md"), filepath.Join(dir, "trunkline.yaml")
	text := kubernetesSection.ReplaceAllString(manual.Read(t, "../../../../docs/guides/sso.md"), "\n## ")
	check(t, os.WriteFile(page, []byte(strings.ReplaceAll(text, "http://127.0.0.1:8080", s.keycloak.url)), 0o600))
	blocks := manual.Blocks(t, page)

	// The server starts before the realm exists, because the realm needs the console's port.
	yaml := blocks[slices.IndexFunc(blocks, func(b manual.Block) bool { return b.Kind == "yaml" })]
	s.files["trunkline.yaml"] = yaml.Text
	check(t, os.WriteFile(config, []byte(yaml.Text), 0o600))
	env := []string{"TRUNKLINE_AUTH_ADMIN=root", "TRUNKLINE_AUTH_ADMIN_PASSWORD=" + adminPassword}
	s.server = harness.StartIn(t, env, "-c", config, "--kafka", harness.FreeAddress(t))
	s.admin = s.keycloak.adminConsole(t, s.server.Client)
	for _, block := range blocks {
		switch {
		case block == yaml: // in place of the restart, a probe downloads the keys
			harness.Eventually(t, "the server has the provider's keys", func() bool {
				s.admin.Run(t, "trunkline doctor")
				return strings.Contains(s.server.Stderr(), "the identity provider is available again")
			})
		case block.File != "":
			s.files[block.File] = s.server.Ports().Replace(block.Text)
			check(t, os.WriteFile(filepath.Join(s.admin.Dir, block.File), []byte(s.files[block.File]), 0o600))
		default:
			steps := harness.Steps(t, block.Text)
			for i := range steps {
				steps[i].Code = cmp.Or(steps[i].Code, "0")
			}
			s.admin.Play(t, steps, s.server.Ports())
		}
	}
	return s
}

func (s *site) clientOptions(kafka, client string) tokenclients.Options {
	url := s.keycloak.url + "/realms/corp/protocol/openid-connect/token"
	return tokenclients.Options{Kafka: kafka, Client: client, TokenURL: url, ClientID: "shop", ClientSecret: "secret-of-shop"}
}

// prepareForClients gives each broker a partition of each topic, except that a stream has only one partition.
func prepareForClients(t *testing.T, admin *harness.Console, brokers string) {
	for _, rule := range []string{"produce 'topic:>'", "consume 'topic:>'", "consume 'group:>'"} {
		run(t, admin, "trunkline acl add shop "+rule)
	}
	for _, name := range tokenclients.Names {
		partitions := brokers
		if name == tokenclients.NATS {
			partitions = "1"
		}
		run(t, admin, "trunkline topic create "+name+" --partitions "+partitions+" --set replicas="+brokers)
	}
}

// tokenPattern matches the header or the claims of a JWT.
var tokenPattern = regexp.MustCompile(`.*\beyJ[\w-]{20,}\.`)

func expectNoToken(t *testing.T, text string) {
	t.Helper()
	if line := tokenPattern.FindString(text); line != "" {
		t.Errorf("a token is shown: %s", line)
	}
}
