package tokenclients

import (
	"bufio"
	"cmp"
	_ "embed"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/trunkline-mq/trunkline/internal/system/sys"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkad"
)

// Both programs produce the lines of their input, and print "acked VALUE", "consumed VALUE" or "failed REASON".
var (
	//go:embed TokenClient.java
	javaSource string
	//go:embed token_client.py
	pythonSource string
)

const commonProperties = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=OAUTHBEARER\n"

func (r *Run) startJava() sendFunc {
	o := r.options
	url := cmp.Or(o.TokenURL, "file:"+o.TokenFile)
	login := commonProperties +
		"sasl.jaas.config=org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required;\n" +
		"sasl.login.callback.handler.class=org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginCallbackHandler\n" +
		"sasl.oauthbearer.token.endpoint.url=" + url + "\n"
	if o.TokenURL != "" {
		login += "sasl.oauthbearer.client.credentials.client.id=" + o.ClientID + "\n" +
			"sasl.oauthbearer.client.credentials.client.secret=" + o.ClientSecret + "\n"
	}
	cmd := kafkad.Find(r.t).Command(r.t.Context(), r.writeFile("TokenClient.java", javaSource), r.writeProperties(login), r.name)
	cmd.Env = append(os.Environ(), "JDK_JAVA_OPTIONS=-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls="+url)
	return r.startProcess(cmd)
}

func (r *Run) startConfluent() sendFunc {
	o, login := r.options, commonProperties
	if o.TokenURL != "" {
		login += "sasl.oauthbearer.method=oidc\nsasl.oauthbearer.token.endpoint.url=" + o.TokenURL + "\n" +
			"sasl.oauthbearer.client.id=" + o.ClientID + "\nsasl.oauthbearer.client.secret=" + o.ClientSecret + "\n"
	}
	const python = "../../../../bin/tools/python/bin/python3" // from a package in server/test/release
	if _, err := os.Stat(python); err != nil {
		harness.Missing(r.t, "make python-tools installs confluent-kafka: %v", err)
	}
	source := r.writeFile("token_client.py", pythonSource)
	return r.startProcess(exec.CommandContext(r.t.Context(), python, source, r.writeProperties(login), r.name, o.TokenFile))
}

func (r *Run) writeProperties(login string) (path string) {
	return r.writeFile("client.properties", cmp.Or(r.options.Properties[r.name], login)+"bootstrap.servers="+r.options.Kafka+"\n")
}

func (r *Run) writeFile(name, text string) (path string) {
	path = filepath.Join(r.t.TempDir(), name)
	r.require(os.WriteFile(path, []byte(text), 0o600))
	return path
}

func (r *Run) startProcess(cmd *exec.Cmd) sendFunc {
	input, err := cmd.StdinPipe()
	r.require(err)
	output, err := cmd.StdoutPipe()
	r.require(err)
	cmd.Stderr = cmd.Stdout
	cmd.SysProcAttr = sys.EndWithThread()
	r.require(cmd.Start())
	r.tasks.Go(func() {
		for lines := bufio.NewScanner(output); lines.Scan(); {
			switch event, value, _ := strings.Cut(lines.Text(), " "); event {
			case "acked":
				r.add(r.acked, value)
			case "consumed":
				r.add(r.consumed, value)
			case "failed":
				r.succeeded(errors.New(value))
			default:
				r.t.Logf("%s: %s", r.name, lines.Text())
			}
		}
		r.succeeded(fmt.Errorf("the program has exited: %w", cmd.Wait()))
	})
	return func(value string) { _, _ = fmt.Fprintln(input, value) } // an exit is reported above
}
