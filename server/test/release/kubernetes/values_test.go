package kubernetes

import (
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/testenv"
)

// variants together use all parts of the templates.
var variants = map[string][]string{
	"defaults": nil,
	"voters":   {"--set", "voters=3,replicas=4"},
	"small":    {"--set", "replicas=1,ensemble.replicas=1,admin.enabled=false,kafka.enabled=false,config.insecure={anonymous}"},
	"open":     {"--set", "zookeeper.servers={zk:2181},config.insecure={open-metadata}"},
	"public":   {"--set", "external.enabled=true,external.domain=example.com,tls.secretName=certificate"},
	"zookeeper": {
		"--set", "zookeeper.servers={zk:2181},zookeeper.digestSecret=login,zookeeper.tlsSecret=certificate",
		"--set", "existingSecret=login,spread=required,persistence.storageClass=fast,nodeSelector.disk=ssd",
	},
	"etcd": {
		"--set", "etcd.servers={a:2379,b:2379},etcd.user=shop,etcd.passwordSecret=login",
		"--set", "etcd.tlsSecret=certificate,etcd.clientCertificate=true",
	},
	"tier": {
		"--set", "config.tier.url=s3://logs/shop,config.tier.endpoint=https://127.0.0.1:9000",
		"--set", "tier.credentialsSecret=login,tier.tlsSecret=certificate,config.topics.defaults.tier=true",
	},
	"sso": {
		"--set", "sso.kubernetes.enabled=true,sso.secretName=login,admin.enabled=false,config.insecure=anonymous",
		"--set", "config.auth.console_url=https://mq.example.com",
		"--set-json", `config.auth.oidc=[{"name":"corp","issuer":"https://127.0.0.1","audience":"mq","client_secret_file":"/etc/trunkline/sso/password"}]`,
	},
	"everything": {"--values", "testdata/everything.yaml",
		"--set-file", "monitoring.rules=" + repository + "/conf/prometheus-alerts.yaml",
		"--set-file", "monitoring.dashboard=" + repository + "/conf/grafana-dashboard.json",
	},
}

func TestServerAcceptsTheRenderedConfiguration(t *testing.T) {
	n := newNetwork(t)
	for name, flags := range variants {
		m := render(t, flags...)
		m.addServiceAccount(t, m.addCertificate(t, "certificate"), "token")
		m["Secret/login"] = object{Data: map[string]string{
			"digest": "shop:secret", "password": "secret", "admin-password": "correct horse", "cluster-secret": "0123456789abcdef",
			"access-key": "shop", "secret-key": "secret",
		}}
		p := newPod(n, m, "trunkline", 0)
		got := output(t, p.command(append(p.commandLine(), "-t")...))
		if !strings.HasPrefix(got, "configuration is valid") {
			t.Errorf("%s: %s", name, got)
		}
	}
}

func TestVotersNeedNoZooKeeper(t *testing.T) {
	if _, found := render(t, "--set", "voters=3")["StatefulSet/trunkline-zookeeper"]; found {
		t.Error("the chart starts ZooKeeper")
	}
}

func TestChartRefusesWrongValues(t *testing.T) {
	for values, want := range map[string]string{
		"replica=3":                 "replica",
		"image.tag=20261230":        "tag",
		"replicas=0":                "replicas",
		"persistence.size=20GB":     "size",
		"ensemble.replicas=2":       "replicas",
		"etcd.servers={http://a:1}": "servers",
		"external.enabled=true":     "needs external.domain",
		"config.listen=:1":          "the chart sets listen",
		"config.kafka.listen=:1":    "the chart sets kafka.listen",
		"config.kafka.advertise=a":  "the chart sets kafka.advertise",
		"config.kafka=true":         "must contain options",
		"zoneAsRack=a":              "zoneAsRack",
		"config.etcd.servers={a:1}": "set etcd.servers instead",
		"zookeeper.digestSecret=a":  "also set zookeeper.servers",
		"tier.credentialsSecret=a":  "also set config.tier.url",
		"config.schemas.password=a": "set TRUNKLINE_SCHEMAS_PASSWORD from a Secret",
		"config.tier.secret_key=a":  "set tier.credentialsSecret instead",

		"etcd.servers={a:1},zookeeper.servers={b:1}":     "not both",
		"etcd.servers={a:1},etcd.user=a":                 "need each other",
		"etcd.servers={a:1},etcd.clientCertificate=true": "needs etcd.tlsSecret",
		"voters=2":                          "voters",
		"voters=5":                          "set replicas to at least 5",
		"voters=3,etcd.servers={a:1}":       "one metadata store",
		"config.cluster.voters={a:1}":       "set voters instead",
		"admin.password=a,existingSecret=b": "has no effect",
		"zoneAsRack=true,config.rack=a":     "not both",

		"sso.kubernetes.issuer=http://a":                           "issuer",
		"config.auth.oidc[0].client_secret=a":                      "set sso.secretName",
		"sso.kubernetes.enabled=true,config.auth.plugin=a":         "one auth plugin",
		"sso.kubernetes.enabled=true,config.auth.oidc[0].name=k8s": "adds the provider k8s",

		"sso.kubernetes.enabled=true,sso.kubernetes.audience=https://kubernetes.default.svc.cluster.local": "must differ",
	} {
		out, err := helmTemplate(t, "--set", values).CombinedOutput()
		if err == nil || !strings.Contains(string(out), want) {
			t.Errorf("%s: %v, %.300s", values, err, out)
		}
	}
}

func TestChartRefusesValuesThatExposeTheBrokersOrASecret(t *testing.T) {
	const (
		external = "external.enabled=true,external.domain=example.com,"
		secured  = external + "tls.secretName=certificate,config.insecure={anonymous,plaintext},"
		public   = "load balancers are often public"
		secret   = "config is not secret"
	)
	rows := map[string]string{
		external + "replicas=3":                        public,
		external + "external.sourceRanges={0.0.0.0/0}": public,
		secured + "admin.enabled=false":                public,
		secured + "config.tls.allow_plain=true":        public,
		secured + "config.auth.anonymous_user=old":     public,

		"admin.enabled=false":                          "listing anonymous",
		"tls.secretName=a,config.tls.allow_plain=true": "listing plaintext",
		"zookeeper.servers={a:1}":                      "listing open-metadata",
		"etcd.servers={a:1}":                           "listing open-metadata",

		"config.bridges[0].nats=nats://token@a": secret,
		"config.mirrors[0].trunkline=u:p@a":     secret,
		"config.schemas.url=https://u:p@a":      secret,
	}
	for option := range strings.FieldsSeq(`auth.admin_password auth\.admin_password zookeeper.digest zookeeper.key etcd.password etcd.key tls.key
		cluster.secret cluster.old_secret tier.access_key schemas.token schemas.key auth.oidc[0].cli_client_secret plugins.auth.p.config.password
		bridges[0].password bridges[0].token bridges[0].nkey_text bridges[0].creds_text bridges[0].tls.key_text mirrors[0].password`) {
		rows["config."+option+"=a"] = secret
	}
	for values, want := range rows {
		out, err := helmTemplate(t, "--set", values).CombinedOutput()
		if err == nil || !strings.Contains(string(out), want) {
			t.Errorf("%s: %v, %.300s", values, err, out)
		}
	}
	render(t, "--set", "config.bridges[0].password_file=/a,config.bridges[0].tls.key=/a,config.bridges[0].import[0].key=a,config.cluster.secret=")
}

func TestZoneAsRackNeedsKubernetesThatLabelsPods(t *testing.T) {
	for version, works := range map[string]bool{"1.34.9": false, "1.35.0": true, "1.35.0-gke.1": true} {
		out, err := helmTemplate(t, "--set", "zoneAsRack=true", "--kube-version", version).CombinedOutput()
		if (err == nil) != works || strings.Contains(string(out), "needs Kubernetes 1.35") == works {
			t.Errorf("%s: %v, %.300s", version, err, out)
		}
	}
}

func TestKafkaOptionsJoinThoseOfTheChart(t *testing.T) {
	got := render(t, "--set", "config.kafka.follower_fetch=true")["ConfigMap/trunkline"].Data["trunkline.yaml"]
	if !strings.Contains(got, "kafka:\n  follower_fetch: true\n  listen:\n") {
		t.Error(got)
	}
}

func TestProvidersJoinThatOfTheChart(t *testing.T) {
	got := render(t, variants["sso"]...)["ConfigMap/trunkline"].Data["trunkline.yaml"]
	for _, want := range []string{"name: corp", "name: k8s", "issuer: https://kubernetes.default.svc.cluster.local", "console_url:"} {
		if strings.Count(got, want) != 1 {
			t.Errorf("want %q once in\n%s", want, got)
		}
	}
}

func TestChartRejectsInvalidServiceName(t *testing.T) {
	out, err := exec.Command(testenv.Program(t, "helm"), "template", "1a.b", chart).CombinedOutput()
	if err == nil || !strings.Contains(string(out), "must begin with a letter") {
		t.Errorf("%v, %.300s", err, out)
	}
}

func TestServicesNameTheirProtocols(t *testing.T) {
	for secret, web := range map[string]string{"": "http", "certificate": "https"} {
		for name, o := range render(t, "--set", "external.enabled=true,external.domain=example.com,external.sourceRanges={10.0.0.0/8},tls.secretName="+secret) {
			for _, port := range o.Spec.Ports {
				want := "tcp"
				if port.Name == "http" {
					want = web
				}
				if port.AppProtocol != want {
					t.Errorf("%s: %+v", name, port)
				}
			}
		}
	}
}

func TestChartIncludesRulesAndDashboard(t *testing.T) {
	m := render(t, "--set", "monitoring.rules=true,monitoring.dashboard=true")
	if len(m["PrometheusRule/trunkline"].Spec.Groups) == 0 {
		t.Error("there are no rules")
	}
	if got := m["ConfigMap/trunkline-dashboard"].Data["trunkline.json"]; got != readFile(t, repository+"/conf/grafana-dashboard.json") {
		t.Errorf("the dashboard is %.100q", got)
	}
}

func TestNullRemovesTheFixedIDs(t *testing.T) {
	const values = "podSecurityContext.runAsUser=null,podSecurityContext.runAsGroup=null,podSecurityContext.fsGroup=null"
	if id := regexp.MustCompile(`(runAsUser|runAsGroup|fsGroup):.*`).FindString(output(t, helmTemplate(t, "--set", values))); id != "" {
		t.Error(id)
	}
}
