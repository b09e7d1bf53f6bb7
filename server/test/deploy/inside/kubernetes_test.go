//go:build linux

package inside

import (
	"crypto/tls"
	_ "embed"
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/testcert"
)

//go:embed start-node
var startNode string

const (
	inPod        = "kubectl -n mq exec trunkline-0 -- "
	loadInterval = 200 * time.Millisecond
)

// release is the installed chart, with the records that it has acknowledged.
type release struct {
	t       *testing.T
	guide   guide
	ca      *testcert.CA
	cluster cluster
	acked   ledger
}

func TestKubernetes(t *testing.T) {
	showOnFailure(t, `kubectl get -A -o wide nodes,pods,pvc,jobs; kubectl get -A events | tail -n 30
		for i in 0 1 2 3; do kubectl -n mq logs --tail 40 trunkline-$i; done; kubectl -n shop logs orders
		kubectl -n mq logs -l job-name; journalctl -n 30 -o cat -u '*-node' | cut -c -300`)
	r := &release{t: t, guide: openGuide(t, "kubernetes.md"), ca: testcert.NewCA(t)}
	cert := r.ca.Issue(t, testcert.Options{Hosts: []string{"10.0.0.1", "kubernetes.default.svc"}})
	sh(t, fmt.Sprintf("mkdir /etc/kubernetes; cd /etc/kubernetes; cp %s ca.crt; cp %s tls.crt; cp %s tls.key", r.ca.File, cert.CertFile, cert.KeyFile))
	sh(t, startNode)

	r.install()
	r.underLoad("update", r.enableSingleSignOn)
	r.logInWithProjectedToken()
	r.underLoad("size", r.growAndShrink)
	r.underLoad("volume", r.loseVolume)
	r.backUpAndRestore()
	r.enableTLS()
}

func (r *release) install() {
	// The guest is the only node, and so slow that brokers lose sessions of the default length. Threads that look for
	// work would take its processors from the others.
	changes := strings.NewReplacer("spread: required", "spread: preferred", "config:\n", "config:\n  cluster: {session: 30s}\n")
	writeFile(r.t, "values.yaml", changes.Replace(r.guide.file("values.yaml"))+"extraEnv: [{name: GOMAXPROCS, value: \"1\"}]\n")
	r.guide.play("helm install")
	r.reserveCPU("mq")
	r.awaitPods(3)
	r.cluster = cluster{url: "trunkline.mq.svc:8765", kafka: "trunkline.mq.svc:9092"}
	r.cluster.password = sh(r.t, "kubectl -n mq get secret trunkline -o jsonpath='{.data.admin-password}' | base64 -d")
	sh(r.t, inPod+"trunkline topic create "+loadTopic+" --partitions 4")
}

// reserveCPU gives a share of the busy node to the pods of a namespace that request none. They would hardly run otherwise.
func (r *release) reserveCPU(namespace string) {
	sh(r.t, "kubectl -n "+namespace+` create -f - <<END
apiVersion: v1
kind: LimitRange
metadata: {name: cpu}
spec: {limits: [{type: Container, defaultRequest: {cpu: 400m}}]}
END`)
}

// awaitPods waits until the brokers are ready with the latest values, and healthy. Nothing may have restarted a container.
func (r *release) awaitPods(count int) {
	r.t.Helper()
	awaitSuccess(r.t, "kubectl -n mq rollout status statefulset trunkline")
	sh(r.t, "kubectl -n mq wait --for condition=Ready --timeout 10m pods -l app.kubernetes.io/component=broker")
	expect(r.t, r.guide.quote("kubectl -n mq get pods")+" | awk '/^trunkline-[0-9]/ { print $2, $3, $4 }'", strings.Repeat("1/1 Running 0\n", count))
	awaitSuccess(r.t, r.guide.quote(inPod+"trunkline doctor"))
}

// upgrade returns before the pods are replaced.
func (r *release) upgrade() {
	sh(r.t, r.guide.quote("helm upgrade trunkline packaging/helm --namespace mq -f values.yaml"))
}

// underLoad runs a procedure while clients write, and checks all records afterwards.
func (r *release) underLoad(name string, procedure func()) {
	stop := r.cluster.startLoad(r.t, name, loadInterval, r.acked.add)
	r.acked.awaitProgress(r.t)
	procedure()
	r.acked.awaitProgress(r.t)
	stop()
	r.acked.check(r.t, r.cluster)
}

// update replaces all three brokers after a change of values.yaml.
func (r *release) update() {
	const ids = "kubectl -n mq get pods trunkline-0 trunkline-1 trunkline-2 -o jsonpath='{.items[*].metadata.uid}'"
	before := sh(r.t, ids)
	r.upgrade()
	r.awaitPods(3)
	for id := range strings.FieldsSeq(sh(r.t, ids)) {
		if strings.Contains(before, id) {
			r.t.Fatalf("the update has kept the pod %s", id)
		}
	}
}

func (r *release) enableSingleSignOn() {
	sh(r.t, "cat >>values.yaml <<END\n"+openGuide(r.t, "sso.md").file("sso-values.yaml")+"END")
	r.update()
}

func (r *release) logInWithProjectedToken() {
	sso := openGuide(r.t, "sso.md")
	sso.play(inPod + "trunkline user add orders")
	sh(r.t, inPod+"trunkline topic create orders; kubectl create namespace shop")
	r.reserveCPU("shop")
	const application = `image: example.com/trunkline:1
      command: [trunkline, pub, orders, from a pod, -s, "trunkline.mq.svc:8765", --token-file, /var/run/trunkline/token]`
	pod := strings.Replace(sso.file("pod.yaml"), "image: your-application", application, 1)
	writeFile(r.t, "pod.yaml", pod+"  restartPolicy: Never\n")
	sh(r.t, "kubectl create -f pod.yaml")
	awaitSuccess(r.t, "kubectl -n shop get pod orders | grep -E 'Completed|Error'")
	expect(r.t, "kubectl -n shop logs orders", "orders/0@0 disk")
	expect(r.t, "kubectl -n shop create token orders >token; bin/trunkline -s "+r.cluster.url+" topic ls --token-file token 2>&1 || true",
		"…NOT_AUTHENTICATED…")
}

func (r *release) growAndShrink() {
	r.guide.play("replicas: 4")
	r.awaitPods(4)
	info := sh(r.t, inPod+r.guide.quote("trunkline cluster info"))
	found := regexp.MustCompile(`(?m)^(\d+) +trunkline-3\.`).FindStringSubmatch(info)
	if found == nil {
		r.t.Fatalf("the new broker is missing:\n%s", info)
	}
	withID := func(command string) string { return inPod + strings.Replace(r.guide.quote(command), "ID", found[1], 1) }
	awaitSuccess(r.t, inPod+"trunkline topic info "+loadTopic+` --json | grep -E '"isr":\[[0-9,]*\b`+found[1]+`\b'`)

	sh(r.t, withID("trunkline cluster drain ID")+" --yes")
	sh(r.t, "sed -i 's/^replicas: 4/replicas: 3/' values.yaml")
	r.upgrade()
	sh(r.t, "kubectl -n mq wait --for delete --timeout 10m pod/trunkline-3")
	sh(r.t, withID("trunkline cluster rm ID")+" --yes")
	sh(r.t, r.guide.quote("kubectl -n mq delete pvc data-trunkline-3"))
	r.awaitPods(3)
}

// loseVolume replaces the volume of a voter. The new pod gets an empty volume.
func (r *release) loseVolume() {
	const volume = "kubectl -n mq get pvc data-trunkline-1 -o jsonpath='{.spec.volumeName}'"
	before := sh(r.t, volume)
	sh(r.t, "kubectl -n mq delete pvc data-trunkline-1 --wait=false; kubectl -n mq delete pod trunkline-1")
	r.awaitPods(3)
	if after := sh(r.t, volume); after == before {
		r.t.Fatalf("the pod still has %s", before)
	}
}

func (r *release) backUpAndRestore() {
	sh(r.t, `kubectl -n mq create -f - <<END
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: trunkline-backups}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
END`)
	writeFile(r.t, "backup.yaml", strings.Replace(r.guide.file("backup.yaml"), `"0 3 * * *"`, `"* * * * *"`, 1))
	sh(r.t, r.guide.quote("kubectl -n mq apply -f backup.yaml"))
	awaitSuccess(r.t, "kubectl -n mq get jobs | grep Complete")
	job := sh(r.t, "kubectl -n mq create job restore --from cronjob/trunkline-backup --dry-run=client -o json")
	sh(r.t, "kubectl -n mq delete -f backup.yaml --cascade=foreground")

	sh(r.t, inPod+"trunkline topic rm "+loadTopic+" --yes; "+inPod+"trunkline topic rm orders --yes")
	writeFile(r.t, "job.json", job)
	sh(r.t, `kubectl patch --local -f job.json -o yaml --type json -p '[{op: remove, path: /metadata/ownerReferences},
		{op: replace, path: /spec/template/spec/containers/0/command, value: `+r.guide.quote("[trunkline, restore, /backups/nightly]")+`}]' |
		kubectl -n mq create -f -`)
	sh(r.t, "kubectl -n mq wait --for condition=Complete --timeout 10m job/restore")
	r.acked.check(r.t, r.cluster)
	expect(r.t, inPod+"trunkline sub orders@earliest --exit", "from a pod")
}

// enableTLS takes two rolling updates. The clients change to TLS between them.
func (r *release) enableTLS() {
	cert := r.ca.Issue(r.t, testcert.Options{Hosts: []string{"*.trunkline-brokers.mq.svc.cluster.local", "trunkline.mq.svc"}})
	sh(r.t, fmt.Sprintf("kubectl -n mq create secret generic certificate --from-file ca.crt=%s --from-file tls.crt=%s --from-file tls.key=%s",
		r.ca.File, cert.CertFile, cert.KeyFile))
	sh(r.t, `echo 'tls: {secretName: certificate}' >>values.yaml; sed -i 's/^config:$/&\n  tls: {allow_plain: true}\n  insecure: [plaintext]/' values.yaml`)
	r.underLoad("plain", r.update)

	plain := r.cluster
	r.cluster.tls = &tls.Config{RootCAs: r.ca.Pool}
	sh(r.t, "sed -i -e /allow_plain/d -e /insecure/d values.yaml")
	r.underLoad("tls", r.update)
	expect(r.t, "TRUNKLINE_USER=admin TRUNKLINE_PASSWORD='"+plain.password+"' bin/trunkline -s "+plain.url+" topic ls 2>&1 || true", "…certificate…")
}
