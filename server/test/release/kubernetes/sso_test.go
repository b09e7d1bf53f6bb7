package kubernetes

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/netip"
	"path/filepath"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/manual"
	"github.com/trunkline-mq/trunkline/server/test/harness/tokenclients"
)

const namespacePath = "/api/v1/namespaces/" + namespace

// requestToken sends a TokenRequest with the given spec.
func (s *apiServer) requestToken(t *testing.T, account, spec string) string {
	body, err := s.request(http.MethodPost, namespacePath+"/serviceaccounts/"+account+"/token", "spec: {"+spec+"}")
	must(t, err)
	var response struct{ Status struct{ Token string } }
	must(t, json.Unmarshal(body, &response))
	return response.Status.Token
}

// createApplication creates a service account and its pod, and returns the token that a kubelet would request for the pod.
func (s *apiServer) createApplication(t *testing.T, documents string) string {
	account, definition, _ := strings.Cut(documents, "---\n")
	s.create(t, namespacePath+"/serviceaccounts?fieldValidation=Strict", "%s", account)
	body, err := s.request(http.MethodPost, namespacePath+"/pods?fieldValidation=Strict", definition)
	must(t, err)
	var created struct{ Spec podSpec }
	must(t, json.Unmarshal(body, &created))
	wanted := created.Spec.Volumes[0].Projected.Sources[0].ServiceAccountToken
	return s.requestToken(t, "orders", fmt.Sprintf("audiences: [%s], expirationSeconds: %d, boundObjectRef: {apiVersion: v1, kind: Pod, name: orders}",
		wanted.Audience, wanted.ExpirationSeconds))
}

func TestPodsLogInWithServiceAccountTokens(t *testing.T) {
	const inPod = "kubectl -n mq exec trunkline-0 -- trunkline "
	files := make(map[string]string)
	var steps []harness.Step
	for _, block := range manual.Blocks(t, repository+"/docs/guides/sso.md") {
		files[block.File] = block.Text
		if strings.Contains(block.Text, inPod) {
			steps = append(steps, harness.Steps(t, block.Text)...)
		}
	}
	n := newNetwork(t)
	n.names.Store(apiServerName+".", netip.MustParseAddr(nodeAddress))
	s := startAPIServer(t, nodeAddress+":443")
	s.create(t, "/api/v1/namespaces", "metadata: {name: %s}", namespace)
	s.create(t, namespacePath+"/serviceaccounts", "metadata: {name: default}")

	dir := t.TempDir()
	values := writeFile(t, filepath.Join(dir, "values.yaml"), files["sso-values.yaml"], 0o600)
	m := render(t, "--values", values, "--set", "replicas=1,voters=1,sso.kubernetes.issuer="+issuer)
	m.addServiceAccount(t, s.ca, s.requestToken(t, "default", ""))
	p := newPod(n, m, "trunkline", 0)
	for i, v := range p.container.Env { // Java and Python do not use the test's name server
		p.container.Env[i].Value = strings.Replace(v.Value, "$(POD_NAME).trunkline-brokers"+domain+":9092", p.address.String()+":9092", 1)
	}
	p.start()
	p.awaitReady()
	await(t, "the broker has its name", func() bool { return p.command("trunkline", "topic", "ls").Run() == nil })
	for _, step := range steps {
		if got := p.cli(strings.TrimPrefix(step.Command, inPod)); !harness.Matches(step.Want, got) {
			t.Fatalf("%s:\n%s", step.Command, got)
		}
	}
	for _, rule := range []string{"produce topic:>", "consume topic:>", "consume group:>", "consume group:nats-go:>"} {
		p.cli("acl add orders " + rule)
	}
	for _, name := range tokenclients.Names {
		p.cli("topic create " + name)
	}
	tokenclients.Check(t, tokenclients.Options{
		Kafka: p.address.String() + ":9092", Client: p.host + ":8765",
		TokenFile: writeFile(t, filepath.Join(dir, "token"), s.createApplication(t, files["pod.yaml"]), 0o600),
	})

	p.checkRefusal(s.requestToken(t, "orders", "audiences: [another-service]"), "wrong audience")
	p.checkRefusal(s.requestToken(t, "orders", ""), "wrong audience")
	p.checkRefusal(s.requestToken(t, "default", "audiences: [trunkline]"), "no user")
	t.Log(p.cli("doctor"))
	if _, isQueried := n.queried.Load(issuerName + "."); isQueried {
		t.Error("the broker has looked up the issuer, which must not receive its token")
	}
}

// checkRefusal checks that a token opens no session, and that an administrator sees the reason.
func (p *pod) checkRefusal(token, reason string) {
	p.t.Helper()
	writeFile(p.t, p.root+"/token", token, 0o644)
	login := p.command("trunkline", "topic", "ls", "--token-file", "/token")
	login.Env = append(login.Env, "TRUNKLINE_USER=", "TRUNKLINE_PASSWORD_FILE=")
	if out, err := login.CombinedOutput(); err == nil || !strings.Contains(string(out), "NOT_AUTHENTICATED") {
		p.t.Errorf("%s: %v, %s", reason, err, out)
	}
	if out, _ := p.command("trunkline", "user", "test-token", "/token").CombinedOutput(); !strings.Contains(string(out), reason) {
		p.t.Errorf("want %q in %s", reason, out)
	}
}
