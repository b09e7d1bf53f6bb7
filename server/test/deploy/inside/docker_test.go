//go:build linux

package inside

import (
	"context"
	"crypto/rand"
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"golang.org/x/sync/errgroup"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/testcert"
	"github.com/trunkline-mq/trunkline/server/test/harness/manual"
)

const (
	composeServer = "docker compose -f packaging/compose/compose.yaml "
	composeVoters = "docker compose -f packaging/compose/voters.yaml "
)

func startDocker(t *testing.T, loadsImage bool) {
	showOnFailure(t, `docker ps -a; for c in $(docker ps -aq); do docker inspect -f '{{json .State}}' $c; docker logs -n 50 $c; done`)
	sh(t, "systemctl start docker")
	if loadsImage {
		install := openGuide(t, "install.md")
		loaded := sh(t, strings.Replace(install.quote("docker load -i trunkline-VERSION-image.tar.gz"), "trunkline-VERSION", "bin/dist/*", 1))
		name := regexp.MustCompile(`trunkline:.*-amd64`).FindString(loaded)
		sh(t, strings.Replace(install.quote("docker tag NAME trunkline:latest"), "NAME", name, 1))
	}
}

func startVoters(t *testing.T) {
	t.Setenv("TRUNKLINE_CLUSTER_SECRET", "the secret of the guest")
	sh(t, composeVoters+"up -d --wait")
}

func TestDocker(t *testing.T) {
	startDocker(t, true)
	expect(t, "docker run --rm trunkline 2>&1 || echo $?", "…the server has no users…the server has no TLS…2")
	guide := openGuide(t, "containers.md")
	trial := guide.quote("docker run --rm -p 127.0.0.1:8765:8765 trunkline --insecure anonymous,plaintext")
	sh(t, strings.Replace(trial, "--rm", "-d --name trial", 1))
	awaitSuccess(t, "bin/trunkline pub trial hello")
	sh(t, "docker rm -f -v trial")
	guide.play("")
	expect(t, "curl -s -o /dev/null -w '%{http_code}' 127.0.0.1:8766/", "200")
	expect(t, "curl -s -o /dev/null -w '%{http_code}' -H 'Host: page.example:8766' 127.0.0.1:8766/", "403")
	checkDownAndUp(t, oneServer, composeServer)

	startVoters(t)
	checkDownAndUp(t, threeBrokers, composeVoters)
	checkAnyUser(t)
	checkMemoryLimit(t)
}

// checkDownAndUp writes through the published ports, and reads the records from new containers.
func checkDownAndUp(t *testing.T, c cluster, compose string) {
	sh(t, "bin/trunkline -s "+c.url+" topic create "+loadTopic+" --partitions 3")
	var acked ledger
	stop := c.startLoad(t, "compose", 20*time.Millisecond, acked.add)
	acked.awaitProgress(t)
	stop()
	expect(t, "docker inspect -f '{{.RestartCount}}' $("+compose+"ps -q) | uniq", "0")
	t.Setenv("TRUNKLINE_CLUSTER_SECRET", "recreated containers may get a new secret")
	sh(t, compose+"down")
	sh(t, compose+"up -d --wait")
	acked.check(t, c)
	sh(t, compose+"down -v")
	expect(t, "docker volume ls -q", "")
}

// checkAnyUser runs the image as OpenShift does. The health check must pass despite TLS, logins and other ports.
func checkAnyUser(t *testing.T) {
	cert := testcert.NewCA(t).Server(t)
	sh(t, fmt.Sprintf("install -D -m 440 -g 4242 -t /tls %s %s", cert.CertFile, cert.KeyFile))
	writeFile(t, "user.env", `TRUNKLINE_TLS_CERT_FILE=/tls/cert.pem
TRUNKLINE_TLS_KEY_FILE=/tls/key.pem
TRUNKLINE_CA_FILE=/tls/cert.pem
TRUNKLINE_AUTH_ADMIN=admin
TRUNKLINE_AUTH_ADMIN_PASSWORD=open-sesame
TRUNKLINE_URL=127.0.0.1:7000
TRUNKLINE_USER=admin
TRUNKLINE_PASSWORD=open-sesame
`)
	sh(t, `docker run -d --name any --user 1000730000:4242 --read-only --env-file user.env -v /tls:/tls:ro -v data:/var/lib/trunkline \
		trunkline --listen :7000 --http :7001`)
	awaitSuccess(t, "docker inspect -f '{{.State.Health.Status}}' any | grep -x healthy")
	sh(t, "docker exec any trunkline pub greetings hello")
	expect(t, "docker exec any trunkline sub greetings@earliest --exit 2>/dev/null", "hello")
	sh(t, "docker stop -t 300 any")
	expect(t, "docker wait any", "0")
}

const (
	largeClients     = 40 // producers, and as many consumers; half of each use the Kafka protocol
	largeRecordBytes = 900 << 10
	largeRecords     = 8 // from each producer, which together send more than the container's memory
)

// checkMemoryLimit gives the container the minimum that the guide names, and no swap.
func checkMemoryLimit(t *testing.T) {
	minimum := regexp.MustCompile(`at least (\d+) MiB of memory`).FindStringSubmatch(manual.Read(t, project+"/docs/guides/containers.md"))
	if minimum == nil {
		t.Fatal("the guide names no minimum of memory")
	}
	writeFile(t, "limit.yaml", fmt.Sprintf("services: {trunkline: {mem_limit: %[1]sm, memswap_limit: %[1]sm}}", minimum[1]))
	sh(t, composeServer+"-f limit.yaml up -d --wait")
	group := "/sys/fs/cgroup/system.slice/docker-" + strings.TrimSpace(sh(t, composeServer+"ps -q")) + ".scope"
	expect(t, "echo $(($(cat "+group+"/memory.max) >> 20))", minimum[1])
	sh(t, "bin/trunkline -s "+oneServer.url+" topic create large --partitions 4")

	note(t, "writing and reading large records")
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	clients, ctx := errgroup.WithContext(ctx)
	value := make([]byte, largeRecordBytes)
	_, _ = rand.Read(value)
	for range largeClients / 2 {
		producer, consumer := oneServer.dial(t), oneServer.dial(t)
		clients.Go(func() error { return produceLarge(ctx, producer, value) })
		clients.Go(func() error { return consumeLarge(ctx, consumer) })
		kafkaProducer := oneServer.dialKafka(t, kgo.ProducerBatchCompression(kgo.NoCompression()))
		kafkaConsumer := oneServer.dialKafka(t, kgo.ConsumeTopics("large"))
		clients.Go(func() error { return produceLargeToKafka(ctx, kafkaProducer, value) })
		clients.Go(func() error { return consumeLargeFromKafka(ctx, kafkaConsumer) })
	}
	err := clients.Wait()
	t.Log(sh(t, "cd "+group+"; grep . memory.max memory.events; grep -E '^(anon|file|sock) ' memory.stat"))
	must(t, err)
	expect(t, "grep '^oom_kill ' "+group+"/memory.events", "oom_kill 0")
	expect(t, "docker inspect -f '{{.RestartCount}} {{.State.OOMKilled}}' trunkline-trunkline-1", "0 false")
}

func produceLarge(ctx context.Context, client *trunkline.Client, value []byte) error {
	producer, err := client.NewProducer()
	if err != nil {
		return err
	}
	results := make(chan error, largeRecords)
	for range largeRecords {
		if err := producer.Produce(ctx, "large", &trunkline.Message{Value: value}, func(_ trunkline.Ack, err error) { results <- err }); err != nil {
			return err
		}
	}
	for range largeRecords {
		if err := <-results; err != nil {
			return fmt.Errorf("produce: %w", err)
		}
	}
	return nil
}

func produceLargeToKafka(ctx context.Context, client *kgo.Client, value []byte) error {
	var records []*kgo.Record
	for range largeRecords {
		records = append(records, &kgo.Record{Topic: "large", Value: value})
	}
	return client.ProduceSync(ctx, records...).FirstErr()
}

// largeReads is the number of records that each consumer reads.
const largeReads = 40

func consumeLarge(ctx context.Context, client *trunkline.Client) error {
	consumer, err := client.NewConsumer(ctx, []string{"large@earliest"})
	if err != nil {
		return err
	}
	defer consumer.Close()
	for read := 0; read < largeReads; {
		records, err := consumer.Poll(ctx, largeReads)
		if err != nil {
			return fmt.Errorf("consume: %w", err)
		}
		read += len(records)
	}
	return nil
}

func consumeLargeFromKafka(ctx context.Context, client *kgo.Client) error {
	defer client.Close()
	for read := 0; read < largeReads; {
		fetches := client.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return fmt.Errorf("fetch: %w", err)
		}
		read += fetches.NumRecords()
	}
	return nil
}
