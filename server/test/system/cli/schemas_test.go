package cli

import (
	"cmp"
	"crypto/tls"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/payload/schema/registrytest"
	"github.com/trunkline-mq/trunkline/internal/testcert"
	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// TestCommandsUseSecuredSchemaRegistry uses a registry that requires a client certificate, and a password or a token.
func TestCommandsUseSecuredSchemaRegistry(t *testing.T) {
	t.Parallel()
	registry := registrytest.New()
	registry.Add("orders-value", "AVRO", `{"type":"record","name":"Order","fields":[{"name":"id","type":"long"}]}`)
	registry.Add("orders-value", "AVRO", `{"type":"record","name":"Order","fields":[{"name":"id","type":"long"},{"name":"item","type":"string"}]}`)
	registry.Add("orders-key", "PROTOBUF", `syntax = "proto3"; message Other {} message Key { string name = 1; }`)
	registry.Add("events-Shipped", "AVRO", `{"type":"record","name":"Shipped","fields":[{"name":"id","type":"long"}]}`)
	registry.Add(":.eu:eu-value", "AVRO", `{"type":"record","name":"Order","fields":[{"name":"id","type":"int"}]}`)
	registry.Add("notes-key", "JSON", `{}`)
	registry.Add("prices-key", "PROTOBUF", `syntax = "proto3"; import "confluent/type/decimal.proto"; message Price { confluent.type.Decimal p = 1; }`)
	registry.Add("pair-value", "PROTOBUF", `syntax = "proto3"; message A { int32 id = 1; int32 a = 2; } message B { int32 id = 1; }`)
	guarded := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if user, password, _ := r.BasicAuth(); user+":"+password != "anna:s3cret" && r.Header.Get("Authorization") != "Bearer t0ken" {
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		registry.ServeHTTP(w, r)
	}))
	ca := testcert.NewCA(t)
	guarded.TLS = &tls.Config{Certificates: []tls.Certificate{ca.Server(t).Pair}, ClientCAs: ca.Pool, ClientAuth: tls.RequireAndVerifyClientCert}
	guarded.StartTLS()
	defer guarded.Close()
	other := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization") != "" {
			t.Error("another registry gets the context's login")
		}
		w.WriteHeader(http.StatusServiceUnavailable)
	}))
	defer other.Close()

	cert := ca.Client(t, "anna")
	s := harness.StartIn(t, []string{
		"TRUNKLINE_SCHEMAS_URL=" + guarded.URL, "TRUNKLINE_SCHEMAS_TOKEN=t0ken",
		"TRUNKLINE_SCHEMAS_CA_FILE=" + ca.File, "TRUNKLINE_SCHEMAS_CERT_FILE=" + cert.CertFile, "TRUNKLINE_SCHEMAS_KEY_FILE=" + cert.KeyFile,
	})
	console := harness.NewConsole(t, "")
	console.Set("TRUNKLINE_CONTEXT", "shop")
	console.Set("OTHER", other.URL)
	console.Set("REGISTRY", fmt.Sprintf("--schema-registry %s --schema-registry-ca-file %s --schema-registry-cert-file %s --schema-registry-key-file %s",
		guarded.URL, ca.File, cert.CertFile, cert.KeyFile))
	session, err := os.ReadFile("testdata/schemas.session")
	if err != nil {
		t.Fatal(err)
	}
	steps := harness.Steps(t, string(session))
	for i := range steps {
		steps[i].Code = cmp.Or(steps[i].Code, "0")
	}
	console.Play(t, steps, s.Ports())

	guarded.Close()
	if out, _ := console.Run(t, "trunkline doctor"); !strings.Contains(out, "warn  schemas     the server cannot decode records") {
		t.Errorf("without the registry, doctor prints:\n%s", out)
	}
}
