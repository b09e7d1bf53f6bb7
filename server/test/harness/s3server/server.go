// Package s3server runs a real SeaweedFS or MinIO on the loopback interface, as an S3 for tests.
package s3server

import (
	"context"
	"errors"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/internal/system/sys"
	"github.com/trunkline-mq/trunkline/internal/testenv"
)

// The bucket and its logins, which share the secret. MinIO has only AdminKey.
const (
	Bucket      = "trunkline"
	AccessKey   = "writer"
	ReadOnlyKey = "reader"
	SecretKey   = "secret-of-the-tests"

	AdminKey = "admin" // at SeaweedFS, its writes create missing buckets
)

const identities = `{"identities": [
{"name": "admin", "credentials": [{"accessKey": "admin", "secretKey": "SECRET"}], "actions": ["Admin", "Read", "Write", "List"]},
{"name": "writer", "credentials": [{"accessKey": "writer", "secretKey": "SECRET"}], "actions": ["Read", "Write", "List"]},
{"name": "reader", "credentials": [{"accessKey": "reader", "secretKey": "SECRET"}], "actions": ["Read", "List"]}]}`

const startTimeout = 2 * time.Minute

// Endpoint is the address of a Server or a Proxy.
type Endpoint struct {
	Address string
	Key     string // the access key for brokers
}

// URL returns the value for tier.endpoint.
func (e Endpoint) URL() string { return "http://" + e.Address }

// Env returns the variables with which a broker uses a folder of the bucket.
func (e Endpoint) Env(prefix string) []string {
	return []string{
		"TRUNKLINE_TIER_URL=s3://" + Bucket + "/" + prefix, "TRUNKLINE_TIER_ENDPOINT=" + e.URL(),
		"TRUNKLINE_TIER_ACCESS_KEY=" + e.Key, "TRUNKLINE_TIER_SECRET_KEY=" + SecretKey,
	}
}

// Client returns a plain client with all permissions.
func (e Endpoint) Client(t testing.TB) *minio.Client {
	t.Helper()
	client, err := minio.New(e.Address, &minio.Options{Creds: credentials.NewStaticV4(AdminKey, SecretKey, ""), Region: "us-east-1", MaxRetries: 1})
	if err != nil {
		t.Fatal(err)
	}
	return client
}

// Server is a service that ends with the test. Only one goroutine at a time may kill or restart it.
type Server struct {
	Endpoint

	t       testing.TB
	dir     string
	command []string
	env     []string
	ports   []string
	process *exec.Cmd // nil after Kill
}

// StartSeaweedFS returns when the empty bucket accepts writes.
func StartSeaweedFS(t testing.TB) *Server {
	t.Helper()
	s := &Server{t: t, dir: t.TempDir()}
	s.Key = AccessKey
	s.env = []string{"WEED_MASTER_VOLUME_GROWTH_COPY_1=1"} // a new server delays writes for 13 s before its second volume
	logins := filepath.Join(s.dir, "logins.json")
	if err := os.WriteFile(logins, []byte(strings.ReplaceAll(identities, "SECRET", SecretKey)), 0o600); err != nil {
		t.Fatal(err)
	}
	s.command = []string{
		testenv.Program(t, "weed"), "-logtostderr", "server", "-dir=" + s.dir, "-ip=127.0.0.1", "-ip.bind=127.0.0.1",
		"-master.telemetry=false", "-master.peers=none", "-master.volumeSizeLimitMB=1024", "-volume.max=256", "-volume.minFreeSpace=64MiB",
		"-s3", "-s3.config=" + logins, "-s3.port.iceberg=0",
	}
	for _, flag := range strings.Fields("master.port master.port.grpc volume.port volume.port.grpc filer.port filer.port.grpc s3.port.grpc s3.port") {
		s.Address = testenv.ReserveAddress(t) // the last one stays
		_, port, _ := net.SplitHostPort(s.Address)
		s.ports = append(s.ports, port)
		s.command = append(s.command, "-"+flag+"="+port)
	}
	t.Cleanup(s.Kill)
	s.Restart()
	return s
}

// StartMinIO returns when the empty bucket accepts writes.
func StartMinIO(t testing.TB) *Server {
	t.Helper()
	s := &Server{Endpoint: Endpoint{testenv.ReserveAddress(t), AdminKey}, t: t, dir: t.TempDir()}
	s.command = []string{testenv.Program(t, "minio"), "server", "--quiet", "--address", s.Address, filepath.Join(s.dir, "data")}
	s.env = []string{
		"MINIO_ROOT_USER=" + AdminKey, "MINIO_ROOT_PASSWORD=" + SecretKey,
		"MINIO_UPDATE=off", "MINIO_CALLHOME_ENABLE=off", "MINIO_BROWSER=off",
	}
	t.Cleanup(s.Kill)
	s.Restart()
	return s
}

// WithEach runs a test with a new server of each service.
func WithEach(t *testing.T, test func(*testing.T, *Server)) {
	t.Run("SeaweedFS", func(t *testing.T) { test(t, StartSeaweedFS(t)) })
	t.Run("MinIO", func(t *testing.T) { test(t, StartMinIO(t)) })
}

// Kill ends the server at once.
func (s *Server) Kill() {
	if s.process == nil {
		return
	}
	_ = s.process.Process.Kill() // it may have ended by itself
	_ = s.process.Wait()
	s.process = nil
	for _, port := range s.ports {
		sockets, _ := filepath.Glob("/tmp/seaweedfs-*-" + port + ".sock") // it ignores TMPDIR
		for _, socket := range sockets {
			_ = os.Remove(socket)
		}
	}
}

// Restart kills a running server, starts it on its data, and returns when it accepts writes.
func (s *Server) Restart() {
	s.t.Helper()
	s.Kill()
	log, err := os.Create(filepath.Join(s.dir, "log"))
	if err != nil {
		s.t.Fatal(err)
	}
	defer func() { _ = log.Close() }() // the process has its own descriptor
	cmd := exec.Command(s.command[0], s.command[1:]...)
	cmd.Dir = s.dir
	cmd.Env = []string{"HOME=" + s.dir, "TMPDIR=" + s.dir, "AWS_EC2_METADATA_DISABLED=true"}
	cmd.Env = append(cmd.Env, s.env...)
	cmd.Stderr = log
	cmd.SysProcAttr = sys.EndWithThread()
	if err := cmd.Start(); err != nil {
		s.t.Fatal(err)
	}
	s.process = cmd
	if err := s.awaitWrite(); err != nil {
		text, _ := os.ReadFile(log.Name())
		s.t.Fatalf("%s is not ready: %v\n%s", s.command[0], err, text[max(0, len(text)-4000):])
	}
}

func (s *Server) awaitWrite() error {
	const key = ".ready"
	ctx, cancel := context.WithTimeout(context.Background(), startTimeout)
	defer cancel()
	client := s.Client(s.t)
	for {
		_, err := client.PutObject(ctx, Bucket, key, strings.NewReader("x"), 1, minio.PutObjectOptions{})
		if err == nil {
			return client.RemoveObject(ctx, Bucket, key, minio.RemoveObjectOptions{})
		}
		if minio.ToErrorResponse(err).Code == minio.NoSuchBucket {
			err = errors.Join(err, client.MakeBucket(ctx, Bucket, minio.MakeBucketOptions{}))
		}
		if backoff.Sleep(ctx, 100*time.Millisecond) != nil {
			return err
		}
	}
}
