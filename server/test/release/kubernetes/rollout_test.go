package kubernetes

import (
	"regexp"
	"slices"
	"testing"

	"github.com/trunkline-mq/trunkline/plugins/metadata/zookeeper/zookeepertest"
)

func startSet(n *network, m manifest, set string) []*pod {
	pods := make([]*pod, m["StatefulSet/"+set].Spec.Replicas)
	for i := range pods {
		pods[i] = newPod(n, m, set, i)
	}
	for _, p := range pods {
		p.start()
	}
	return pods
}

// brokerID finds the number of a pod's broker as the manual says.
func brokerID(asked, p *pod) string {
	info := asked.cli("cluster info")
	found := regexp.MustCompile(`(?m)^(\d+) +` + regexp.QuoteMeta(p.host)).FindStringSubmatch(info)
	if found == nil {
		p.t.Fatalf("%s is not in\n%s", p.host, info)
	}
	return found[1]
}

// The guest of server/test/deploy tests the chart with voters, but has no image of ZooKeeper. The rolling update waits only
// for the probes, and ignores their initial delay.
func TestPodsStartTogetherAndAreReplacedWithoutAFailedRecord(t *testing.T) {
	zookeepertest.Require(t)
	n := newNetwork(t)
	m := render(t, "--set", "tls.secretName=certificate")
	ca := m.addCertificate(t, "certificate")

	brokers := startSet(n, m, "trunkline")
	for _, p := range brokers {
		await(t, p.name+" is alive without a store", func() bool { return p.passes(p.container.LivenessProbe) })
		if p.passes(p.container.ReadinessProbe) {
			t.Errorf("%s is ready without a store", p.name)
		}
	}
	ensemble := startSet(n, m, "trunkline-zookeeper")
	for _, p := range slices.Concat(ensemble, brokers) {
		p.awaitReady()
	}
	first := brokers[0]
	first.cli("topic create " + topic + " --partitions 6")
	load := startLoad(t, brokers, ca, m["Secret/trunkline"].Data["admin-password"])
	load.awaitProgress()

	t.Log("replacing the brokers")
	for _, p := range slices.Backward(brokers) {
		p.cli("cluster restart-check " + brokerID(p, p)) // fails if a partition would fall below min.insync
		p.replace()
	}
	load.awaitProgress()

	t.Log("replacing the ensemble")
	for _, p := range slices.Backward(ensemble) {
		p.replace()
	}
	first.cli("cluster restart-check --wait " + brokerID(first, first))

	t.Log("growing and shrinking")
	m["ConfigMap/trunkline"] = render(t, "--set", "tls.secretName=certificate,replicas=4")["ConfigMap/trunkline"]
	for range 2 { // the second pod has the name of a removed broker
		growAndShrink(first, newPod(n, m, "trunkline", len(brokers)))
	}
	load.finish(first)
	t.Log(first.cli("doctor"))
}

// growAndShrink follows the steps in the manual.
func growAndShrink(first, added *pod) {
	added.start()
	added.awaitReady()
	id := brokerID(first, added)
	first.cli("cluster rebalance --yes")
	first.cli("cluster drain --yes " + id)
	added.stop()
	first.cli("cluster rm --yes " + id)
}
