package kubernetes

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/testcert"
	"github.com/trunkline-mq/trunkline/internal/testenv"
	"github.com/trunkline-mq/trunkline/plugins/metadata/etcd/etcdtest"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/manual"
)

const (
	token         = "test-token"
	apiServerName = "kubernetes.default.svc"
	issuerName    = "oidc.example.com" // outside the cluster, as at the managed services
	issuer        = "https://" + issuerName + "/id/1"
)

// apiServer is a kube-apiserver without controllers and nodes.
type apiServer struct {
	url        string
	client     http.Client
	ca         *testcert.CA
	kubeconfig string // path
}

func startAPIServer(t *testing.T, address string) *apiServer {
	program := testenv.Program(t, "kube-apiserver")
	testenv.Program(t, "helm")
	dir := t.TempDir()
	ca := testcert.NewCA(t)
	host, port, _ := strings.Cut(address, ":")
	cert := ca.Issue(t, testcert.Options{Hosts: []string{"127.0.0.1", host, apiServerName}})
	s := &apiServer{url: "https://" + address, ca: ca}
	s.client = http.Client{Transport: &http.Transport{TLSClientConfig: ca.Config()}, Timeout: harness.Patience}
	s.kubeconfig = writeFile(t, dir+"/kubeconfig", fmt.Sprintf(`{apiVersion: v1, kind: Config, current-context: test,
  contexts: [{name: test, context: {cluster: test, user: test}}], users: [{name: test, user: {token: %s}}],
  clusters: [{name: test, cluster: {server: %q, certificate-authority: %q}}]}`, token, s.url, ca.File), 0o600)
	start(t, "kube-apiserver", exec.Command(program,
		"--feature-gates=PodTopologyLabelsAdmission=true", // the default from Kubernetes 1.35 on
		"--authorization-mode=RBAC",
		"--etcd-servers=http://"+etcdtest.Start(t).Address,
		"--bind-address="+host, "--secure-port="+port, "--advertise-address="+host, "--endpoint-reconciler-type=none",
		"--tls-cert-file="+cert.CertFile, "--tls-private-key-file="+cert.KeyFile,
		"--token-auth-file="+writeFile(t, dir+"/tokens", token+",test,1,system:masters\n", 0o600),
		"--service-account-issuer="+issuer, "--service-account-key-file="+cert.CertFile, "--service-account-signing-key-file="+cert.KeyFile,
	))
	await(t, "kube-apiserver is ready", func() bool {
		_, err := s.request(http.MethodGet, "/readyz", "")
		return err == nil
	})
	return s
}

func (s *apiServer) request(method, path, yaml string) ([]byte, error) {
	request, err := http.NewRequest(method, s.url+path, strings.NewReader(yaml))
	if err != nil {
		return nil, err
	}
	request.Header.Set("Authorization", "Bearer "+token)
	request.Header.Set("Content-Type", "application/yaml")
	answer, err := s.client.Do(request)
	if err != nil {
		return nil, err
	}
	defer answer.Body.Close()
	body, err := io.ReadAll(answer.Body)
	if answer.StatusCode >= http.StatusBadRequest {
		return nil, fmt.Errorf("%s %s: %s", method, path, body)
	}
	return body, err
}

func (s *apiServer) create(t *testing.T, path, format string, args ...any) {
	t.Helper()
	_, err := s.request(http.MethodPost, path, fmt.Sprintf(format, args...))
	must(t, err)
}

// defineMonitoring adds the kinds of the Prometheus Operator, without their schemas.
func (s *apiServer) defineMonitoring(t *testing.T) {
	for _, kind := range []string{"ServiceMonitor", "PrometheusRule"} {
		plural := strings.ToLower(kind) + "s"
		s.create(t, "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", `metadata: {name: %[1]s.monitoring.coreos.com}
spec: {group: monitoring.coreos.com, scope: Namespaced, names: {plural: %[1]s, kind: %s}, versions: [{name: v1, served: true,
  storage: true, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}]}`, plural, kind)
		await(t, kind+" is served", func() bool {
			kinds, _ := s.request(http.MethodGet, "/apis/monitoring.coreos.com/v1", "")
			return strings.Contains(string(kinds), kind)
		})
	}
}

func (s *apiServer) command(name string, args ...string) *exec.Cmd {
	cmd := exec.Command(name, args...)
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "KUBECONFIG=" + s.kubeconfig, "HOME=" + filepath.Dir(s.kubeconfig)}
	return cmd
}

func (s *apiServer) install(namespace string, flags ...string) *exec.Cmd {
	return s.command("helm", append([]string{"upgrade", "--install", "trunkline", chart, "--namespace", namespace}, flags...)...)
}

// secretsAndPod returns the data of the Secret, and the template of the brokers' pods.
func (s *apiServer) secretsAndPod(t *testing.T) (secrets, pod string) {
	var both struct {
		Data json.RawMessage
		Spec struct{ Template json.RawMessage }
	}
	for _, path := range []string{"/api/v1/namespaces/default/secrets", "/apis/apps/v1/namespaces/default/statefulsets"} {
		body, err := s.request(http.MethodGet, path+"/trunkline", "")
		must(t, err)
		must(t, json.Unmarshal(body, &both))
	}
	return string(both.Data), string(both.Spec.Template)
}

func TestChartWorksWithAPIServer(t *testing.T) {
	s := startAPIServer(t, harness.FreeAddress(t))
	s.defineMonitoring(t)
	t.Run("accepts all variants as restricted pods", s.testVariants)
	t.Run("upgrades keep the secrets", s.testUpgrades)
	t.Run("upgrades keep the metadata store", s.testStoreChanges)
	t.Run("the rack is the zone of the node", s.testRack)
	t.Run("manual", s.testManual)
}

func (s *apiServer) testVariants(t *testing.T) {
	for name, flags := range variants {
		s.create(t, "/api/v1/namespaces", "metadata: {name: %s, labels: {pod-security.kubernetes.io/warn: restricted}}", name)
		if out := output(t, s.install(name, flags...)); strings.Contains(strings.ToLower(out), "warn") {
			t.Errorf("%s: %s", name, out)
		}
	}
}

func (s *apiServer) testUpgrades(t *testing.T) {
	output(t, s.install("default"))
	firstSecrets, firstPod := s.secretsAndPod(t)
	for values, restarts := range map[string]bool{"replicas=5": false, "config.log.level=warn": true} {
		output(t, s.install("default", "--set", values))
		secrets, pod := s.secretsAndPod(t)
		if secrets != firstSecrets || (pod != firstPod) != restarts {
			t.Errorf("%s: secrets changed: %t, pods changed: %t", values, secrets != firstSecrets, pod != firstPod)
		}
	}
	for values, want := range map[string]string{"ensemble.replicas=5": "set it to 3", "etcd.servers={a:1}": "has the metadata"} {
		if out, err := s.install("default", "--set", values).CombinedOutput(); err == nil || !strings.Contains(string(out), want) {
			t.Errorf("%s: %v, %s", values, err, out)
		}
	}
	output(t, s.command("helm", "uninstall", "trunkline"))
	output(t, s.install("default"))
	if secrets, _ := s.secretsAndPod(t); secrets != firstSecrets {
		t.Error("a second installation has other secrets")
	}
}

func (s *apiServer) testStoreChanges(t *testing.T) {
	for _, step := range []struct{ values, refusal string }{
		{"voters=0", ""},
		{"voters=3", "has the metadata"},
		{"voters=3,extraArgs={--recover-metadata}", ""},
		{"voters=0", "set voters to 3"},
		{"voters=1,replicas=1", "lose their majority"},
		{"voters=5,replicas=5", ""},
		{"etcd.servers={a:1},config.insecure={open-metadata},extraArgs={--recover-metadata}", ""},
		{"voters=3", "set voters to 0"},
	} {
		out, err := s.install("stores", "--create-namespace", "--set", step.values).CombinedOutput()
		if (err == nil) != (step.refusal == "") || !strings.Contains(string(out), step.refusal) {
			t.Fatalf("%s: %v, %s", step.values, err, out)
		}
	}
}

// testRack takes the place of the scheduler, and then looks up the label that the kubelet would put into the variable.
func (s *apiServer) testRack(t *testing.T) {
	path := ""
	for _, v := range render(t, "--set", "zoneAsRack=true", "--kube-version", "1.35.0")["StatefulSet/trunkline"].Spec.Template.Spec.Containers[0].Env {
		if v.Name == "TRUNKLINE_RACK" {
			path = v.ValueFrom.FieldRef.FieldPath
		}
	}
	const pods = "/api/v1/namespaces/default/pods"
	s.create(t, "/api/v1/nodes", "metadata: {name: node, labels: {topology.kubernetes.io/zone: north}}")
	s.create(t, "/api/v1/namespaces/default/serviceaccounts", "metadata: {name: default}")
	s.create(t, pods, `{metadata: {name: broker},
  spec: {containers: [{name: trunkline, image: trunkline, env: [{name: TRUNKLINE_RACK, valueFrom: {fieldRef: {fieldPath: %q}}}]}]}}`, path)
	s.create(t, pods+"/broker/binding", "{metadata: {name: broker}, target: {kind: Node, name: node}}")
	body, err := s.request(http.MethodGet, pods+"/broker", "")
	must(t, err)
	var pod struct {
		Metadata struct{ Labels map[string]string }
	}
	must(t, json.Unmarshal(body, &pod))
	label := strings.TrimSuffix(strings.TrimPrefix(path, "metadata.labels['"), "']")
	if pod.Metadata.Labels[label] != "north" {
		t.Errorf("the variable is %s, and the pod has the labels %v", path, pod.Metadata.Labels)
	}
}

func (s *apiServer) testManual(t *testing.T) {
	dir := t.TempDir()
	shell(t, "cp -r %[1]s/packaging %[1]s/conf '%s'", repository, dir)
	blocks := manual.Blocks(t, repository+"/docs/guides/kubernetes.md")
	if len(blocks) == 0 {
		t.Fatal("the page has no examples")
	}
	for _, block := range blocks {
		if block.File == "backup.yaml" {
			s.create(t, "/apis/batch/v1/namespaces/mq/cronjobs?fieldValidation=Strict", "%s", block.Text)
		}
		if block.File != "" {
			writeFile(t, filepath.Join(dir, block.File), block.Text, 0o600)
			continue
		}
		for _, step := range harness.Steps(t, block.Text) {
			cmd := s.command("sh", "-c", step.Command)
			cmd.Dir = dir
			if got := output(t, cmd); !harness.Matches(step.Want, got) {
				t.Errorf("%s:\n%s", step.Command, got)
			}
		}
	}
}
