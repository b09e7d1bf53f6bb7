package config

import (
	"fmt"
	"strings"
	"testing"
)

func TestTextsAreTakenAsTyped(t *testing.T) {
	for _, text := range []string{"007123456", "0x1F", "1_000", "True", "1e3", "1.10", "2026-01-02"} {
		c, err := load(t, fmt.Sprintf("rack: %s\ndata: %[1]s\nauth: {admin: root, admin_password: %[1]s}", text), nil, nil)
		if err != nil || c.Auth.AdminPassword != text || c.Cluster.Rack != text || c.Data != text || len(c.Warnings) > 0 {
			t.Errorf("%s: %+v, %v", text, c, err)
		}
	}
}

func TestFaultsRepeatNoSecret(t *testing.T) {
	for _, text := range []string{
		"auth: {admin_password: {hunter2}}", "auth: {admin_password: !!int hunter2}", "auth: {admin_password:hunter2}",
		"auth: {admin: root, admin_password: !hunter2 x}", "etcd: {password: *hunter2}", "zookeeper: {digest: [hunter2]}",
		"auth: {admin: root, admin_password: &hunter2 x}", "auth: {admin_password: a,hunter2}", "etcd: {password: a,hunter2: b}",
		"etcd: {servers: ['http://root:hunter2@host:1']}", "etcd: {servers: ['root:hunter2@host:1']}",
	} {
		if _, err := load(t, text, nil, nil); err == nil || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%s: %v", text, err)
		}
	}
}

func TestVariableAsSecretGivesAWarning(t *testing.T) {
	for text, want := range map[string]int{"${P}": 1, "${P:-x}": 1, "$PASSWORD": 1, "$(P)": 1, "%P%": 1, "{{ p }}": 1, "$ecret": 0, "a$B": 0} {
		if c, err := load(t, "zookeeper: {digest: 'u:"+text+"'}", nil, nil); err != nil || len(c.Warnings) != want {
			t.Errorf("%s: %q, %v", text, c.Warnings, err)
		}
	}
}
