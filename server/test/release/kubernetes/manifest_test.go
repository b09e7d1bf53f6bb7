package kubernetes

import (
	"encoding/base64"
	"encoding/json"
	"errors"
	"io"
	"os"
	"os/exec"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/trunkline-mq/trunkline/internal/testcert"
	"github.com/trunkline-mq/trunkline/internal/testenv"
)

const (
	namespace = "shop"
	domain    = "." + namespace + ".svc.cluster.local"
)

// object has the fields of all kinds that the tests use.
type object struct {
	Kind     string
	Metadata struct{ Name string }
	Data     map[string]string
	Spec     struct {
		Replicas                 int
		ServiceName              string
		PodManagementPolicy      string
		PublishNotReadyAddresses bool
		Ports                    []struct{ Name, AppProtocol string }
		Groups                   []struct{ Name string }
		Template                 struct{ Spec podSpec }
	}
}

type podSpec struct {
	SecurityContext struct{ RunAsUser, RunAsGroup, FSGroup int }
	Containers      []container
	Volumes         []volume
}

type volume struct {
	Name      string
	ConfigMap struct{ Name string }
	Secret    struct {
		SecretName  string
		DefaultMode os.FileMode
	}
	Projected struct{ Sources []projection }
}

type projection struct {
	ConfigMap           struct{ Name string }
	ServiceAccountToken tokenProjection
}

type tokenProjection struct {
	Path, Audience    string
	ExpirationSeconds int
}

type container struct {
	Image         string
	Command, Args []string
	Env           []struct {
		Name, Value string
		ValueFrom   struct{ FieldRef struct{ FieldPath string } }
	}
	Ports []struct {
		Name          string
		ContainerPort int
	}
	VolumeMounts                  []struct{ Name, MountPath string }
	LivenessProbe, ReadinessProbe probe
}

type probe struct {
	HTTPGet        struct{ Path, Port string }
	Exec           struct{ Command []string }
	TimeoutSeconds int
}

// manifest has objects by "KIND/NAME". The data of its Secrets is decoded.
type manifest map[string]object

func helmTemplate(t *testing.T, flags ...string) *exec.Cmd {
	args := append([]string{"template", "trunkline", chart, "--namespace", namespace}, flags...)
	return exec.CommandContext(t.Context(), testenv.Program(t, "helm"), args...)
}

func render(t *testing.T, flags ...string) manifest {
	t.Helper()
	documents := yaml.NewDecoder(strings.NewReader(output(t, helmTemplate(t, flags...))))
	all := make(manifest)
	for {
		var fields any
		err := documents.Decode(&fields)
		if errors.Is(err, io.EOF) {
			return all
		}
		must(t, err)
		asJSON, err := json.Marshal(fields) // its decoder ignores the case of names
		must(t, err)
		var o object
		must(t, json.Unmarshal(asJSON, &o))
		if o.Kind == "Secret" {
			for key, encoded := range o.Data {
				value, err := base64.StdEncoding.DecodeString(encoded)
				must(t, err)
				o.Data[key] = string(value)
			}
		}
		all[o.Kind+"/"+o.Metadata.Name] = o
	}
}

// addCertificate adds a Secret with the names that the manual asks for, and returns its authority.
func (m manifest) addCertificate(t *testing.T, secret string) *testcert.CA {
	ca := testcert.NewCA(t)
	cert := ca.Issue(t, testcert.Options{Hosts: []string{"*.trunkline-brokers" + domain}})
	m["Secret/"+secret] = object{Data: map[string]string{
		"ca.crt": readFile(t, ca.File), "tls.crt": readFile(t, cert.CertFile), "tls.key": readFile(t, cert.KeyFile),
	}}
	return ca
}

// addServiceAccount adds the files that Kubernetes supplies to projected volumes.
func (m manifest) addServiceAccount(t *testing.T, ca *testcert.CA, token string) {
	m["ConfigMap/kube-root-ca.crt"] = object{Data: map[string]string{"ca.crt": readFile(t, ca.File)}}
	m["ServiceAccount/default"] = object{Data: map[string]string{"token": token}}
}
