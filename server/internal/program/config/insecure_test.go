package config

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
)

func TestCheckRisksRefusesEachRiskThatIsNotAccepted(t *testing.T) {
	const (
		wide  = "listen: 0.0.0.0:1\n"
		web   = "http: 0.0.0.0:2\n"
		admin = "auth.admin: root\nauth.admin_password: secret\n"
		tls   = "tls.cert_file: /c\ntls.key_file: /k\n"
		both  = "anonymous plaintext"
	)
	for name, tc := range map[string]struct {
		file     string
		hasUsers bool
		want     string
	}{
		"defaults":                   {"", false, ""},
		"loopback":                   {"listen: '[::1]:1'\nhttp: LocalHost:2\nkafka.listen: 127.0.0.2:3\nadvertise: a.example:1", true, ""},
		"migration on loopback":      {tls + "tls.allow_plain: true\nauth: {anonymous_user: old, open_http: true}", true, ""},
		"all addresses":              {wide, false, both},
		"no host":                    {"listen: ':1'", false, both},
		"IPv6":                       {"listen: '[::]:1'", false, both},
		"a name":                     {"listen: localhost.example:1", false, both},
		"the second Kafka port":      {"kafka.listen: [127.0.0.1:1, 192.0.2.1:2]", false, both},
		"WebSocket":                  {"websocket.listen: 0.0.0.0:1", false, both},
		"only TLS":                   {wide + tls, false, "anonymous"},
		"only an administrator":      {wide + admin, false, "plaintext"},
		"only stored users":          {wide, true, "plaintext"},
		"an administrator and TLS":   {wide + admin + tls, false, ""},
		"stored users and TLS":       {wide + tls, true, ""},
		"an anonymous user":          {wide + tls + "auth.anonymous_user: old", true, "anonymous"},
		"optional TLS":               {wide + tls + "tls.allow_plain: true", true, "plaintext"},
		"HTTP for monitoring":        {web, false, ""},
		"HTTP with logins":           {web, true, "plaintext"},
		"open HTTP":                  {web + "auth.open_http: true", false, both},
		"HTTP of a container":        {web + "auth.open_http: localhost", false, both},
		"ZooKeeper on loopback":      {"zookeeper.servers: [localhost:1, '[::1]:1']", true, ""},
		"ZooKeeper":                  {"zookeeper.servers: [127.0.0.1:1, zk:1]", false, "open-metadata"},
		"ZooKeeper with a digest":    {"zookeeper: {servers: [zk:1], digest: 'u:p'}", false, ""},
		"ZooKeeper with a file":      {"zookeeper: {servers: [zk:1], digest_file: /d}", false, ""},
		"etcd":                       {"etcd: {servers: [e:1], ca_file: /ca}", false, "open-metadata"},
		"etcd with a user":           {"etcd: {servers: [e:1], user: u, password: p}", false, ""},
		"etcd with a certificate":    {"etcd: {servers: [e:1], cert_file: /c, key_file: /k}", false, ""},
		"voters":                     {"cluster: {voters: [a:1], secret_file: /s}", false, ""},
		"one of three risks allowed": {wide + "etcd.servers: [e:1]\ninsecure: [plaintext]", false, "anonymous open-metadata"},
	} {
		c, err := load(t, tc.file+"\n", nil, nil)
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		var refused []string
		if e, ok := errors.AsType[*Error](c.CheckRisks(tc.hasUsers)); ok {
			for _, fault := range e.Faults {
				_, rest, _ := strings.Cut(fault, "by listing ")
				refused = append(refused, strings.Fields(rest)[0])
			}
		}
		if got := strings.Join(refused, " "); got != tc.want {
			t.Errorf("%s: refuses %q, want %q", name, got, tc.want)
		}
		c.Auth.AcceptedRisks = append(c.Auth.AcceptedRisks, refused...)
		if err := c.CheckRisks(tc.hasUsers); err != nil {
			t.Errorf("%s, with its risks accepted: %v", name, err)
		}
	}
}

func TestInsecureTakesOnlyTheNamesOfRisks(t *testing.T) {
	want := []string{RiskAnonymous, RiskPlaintext}
	for _, flags := range []string{"--insecure anonymous,plaintext", "--insecure anonymous --insecure plaintext"} {
		if c, err := open(strings.Fields(flags), nil); err != nil || !slices.Equal(c.Auth.AcceptedRisks, want) {
			t.Errorf("%s: %q, %v", flags, c.Auth.AcceptedRisks, err)
		}
	}
	for _, value := range []string{"true", "all", "[plain]"} {
		if _, err := load(t, "insecure: "+value+"\n", nil, nil); !strings.Contains(fmt.Sprint(err), "anonymous, plaintext, open-metadata") {
			t.Errorf("%s: %v", value, err)
		}
	}
}
