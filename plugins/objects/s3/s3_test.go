package s3

import (
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/minio/minio-go/v7/pkg/credentials"

	"github.com/trunkline-mq/trunkline/internal/testenv"
	"github.com/trunkline-mq/trunkline/plugins/objects"
)

func open(t *testing.T, endpoint, caFile string) *Store {
	t.Helper()
	s, err := New(Options{Endpoint: endpoint, CAFile: caFile, Bucket: "logs", AccessKey: "a", SecretKey: "hunter2"})
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func serve(t *testing.T, handler http.HandlerFunc) *Store {
	server := httptest.NewServer(handler)
	t.Cleanup(server.Close)
	return open(t, server.URL, "")
}

func writeFile(t *testing.T, content []byte) string {
	path := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(path, content, 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func expect(t *testing.T, err, sentinel error, text string) {
	t.Helper()
	for _, one := range []error{objects.ErrMissing, objects.ErrConflict, objects.ErrDenied, objects.ErrUnconditional, objects.ErrFull, objects.ErrArchived} {
		if err == nil || !strings.Contains(err.Error(), text) || errors.Is(err, one) != errors.Is(sentinel, one) {
			t.Errorf("%v, want %v with %q", err, sentinel, text)
			return
		}
	}
}

func TestPutNamesTheCauseAfterOneRequest(t *testing.T) {
	for _, row := range []struct {
		status     int
		code, text string
		want       error
	}{
		{404, "NoSuchBucket", "tier.url", objects.ErrDenied},
		{403, "InvalidAccessKeyId", "tier.access_key", objects.ErrDenied},
		{403, "SignatureDoesNotMatch", "tier.secret_key", objects.ErrDenied},
		{403, "AccessDenied", "s3:PutObject", objects.ErrDenied},
		{403, "RequestTimeTooSkewed", "clock", objects.ErrDenied},
		{400, "AuthorizationHeaderMalformed", "set tier.region to eu-west-3", objects.ErrDenied},
		{301, "PermanentRedirect", "set tier.region to eu-west-3", objects.ErrDenied},
		{404, "NoSuchKey", "", objects.ErrConflict},
		{501, "NotImplemented", "If-Match", objects.ErrUnconditional},
		{409, "ConditionalRequestConflict", "ConditionalRequestConflict", nil},
		{403, "QuotaExceeded", "QuotaExceeded", objects.ErrFull},
		{400, "XMinioAdminBucketQuotaExceeded", "Quota", objects.ErrFull},
		{507, "XMinioStorageFull", "StorageFull", objects.ErrFull},
		{429, "QuotaExceeded", "QuotaExceeded", nil},
		{403, "InvalidObjectState", "lifecycle", objects.ErrArchived},
		{403, "PathStyleDomainForbidden", "tier.addressing", objects.ErrDenied},
		{503, "SlowDown", "SlowDown", nil},
		{200, "", "tier.endpoint", nil},
	} {
		var requests atomic.Int32
		s := serve(t, func(w http.ResponseWriter, _ *http.Request) {
			requests.Add(1)
			w.Header().Set("X-Amz-Bucket-Region", "eu-west-3")
			w.WriteHeader(row.status)
			_, _ = fmt.Fprintf(w, "<Error><Code>%s</Code></Error>", row.code)
		})
		s.etagForm.Store(new(quotedETag))
		_, err := s.Put(t.Context(), objects.NewUpload("a", []byte("x"), objects.Condition{Version: "v"}))
		expect(t, err, row.want, row.text)
		if requests.Load() != 1 {
			t.Errorf("%s: %d requests", row.code, requests.Load())
		}
	}
}

func TestPutFindsTheFormOfTheETag(t *testing.T) {
	for matching, wantWrites := range map[string]int32{`"v"`: 3, "v": 4} {
		var writes atomic.Int32
		s := serve(t, func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("ETag", `"v"`)
			w.Header().Set("Last-Modified", "Mon, 02 Jan 2006 15:04:05 GMT")
			if r.Method != http.MethodPut {
				return
			}
			writes.Add(1)
			if content, _ := io.ReadAll(r.Body); string(content) != "x" || r.Header.Get("If-Match") != matching {
				w.WriteHeader(http.StatusPreconditionFailed)
			}
		})
		replace := func(version objects.Version) error {
			_, err := s.Put(t.Context(), objects.NewUpload("a", []byte("x"), objects.Condition{Version: version}))
			return err
		}
		expect(t, replace("outdated"), objects.ErrConflict, "")
		if err := errors.Join(replace("v"), replace("v")); err != nil || writes.Load() != wantWrites {
			t.Errorf("If-Match: %s: %d writes, %v", matching, writes.Load(), err)
		}
	}
}

func TestConnectionIsNotReusedAfterAConflict(t *testing.T) {
	var clients sync.Map
	s := serve(t, func(w http.ResponseWriter, r *http.Request) {
		if _, isReused := clients.LoadOrStore(r.RemoteAddr, true); isReused {
			panic(http.ErrAbortHandler)
		}
		http.Error(w, "refused", http.StatusPreconditionFailed)
	})
	for range 2 {
		_, err := s.Put(t.Context(), objects.NewUpload("a", []byte("x"), objects.Condition{Absent: true}))
		expect(t, err, objects.ErrConflict, "")
	}
}

func TestRequestsNameTheConfiguredHost(t *testing.T) {
	for want, o := range map[string]Options{
		"logs.s3.eu-west-1.amazonaws.com/a":           {Region: "eu-west-1"},
		"logs.s3.xx-new-1.amazonaws.com/a":            {Region: "xx-new-1"},
		"logs.s3.xx-new-2.amazonaws.com/a":            {Endpoint: "https://s3.xx-new-2.amazonaws.com"},
		"logs.s3.cn-north-1.amazonaws.com.cn/a":       {Region: "cn-north-1"},
		"logs.s3.dualstack.eu-west-1.amazonaws.com/a": {Endpoint: "https://s3.dualstack.eu-west-1.amazonaws.com"},
		"s3.us-east-1.amazonaws.com/logs/a":           {Addressing: "path"},
		"store.example/logs/a":                        {Endpoint: "https://store.example"},
		"logs.store.example/a":                        {Endpoint: "https://store.example", Addressing: "virtual"},
	} {
		o.Bucket = "logs"
		o.AccessKey = "a"
		o.SecretKey = "b"
		s, err := New(o)
		if err != nil {
			t.Fatal(err)
		}
		// This error ends each request before its host is resolved, so none leaves the process.
		s.transport.Proxy = func(r *http.Request) (*url.URL, error) { return nil, errors.New(r.URL.String()) }
		expect(t, s.Delete(t.Context(), "a"), nil, "https://"+want)
	}
}

func TestWrongEndpointIsNotReportedAsMissingObject(t *testing.T) {
	s := serve(t, http.NotFound)
	_, _, err := s.Get(t.Context(), "a", 0, 1)
	expect(t, err, objects.ErrDenied, "tier.endpoint")
	expect(t, s.Delete(t.Context(), "a"), objects.ErrDenied, "tier.endpoint")
	expect(t, open(t, "http://"+testenv.ReserveAddress(t), "").Delete(t.Context(), "a"), nil, "tier.endpoint")
}

func TestGetRefusesAnIgnoredRange(t *testing.T) {
	s := serve(t, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("ETag", `"v"`)
		w.Header().Set("Last-Modified", "Mon, 02 Jan 2006 15:04:05 GMT")
		_, _ = io.WriteString(w, "whole")
	})
	_, _, err := s.Get(t.Context(), "a", 1, 2)
	expect(t, err, nil, "requested range")
}

func TestPrivateCANeedsCAFile(t *testing.T) {
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusNoContent) }))
	defer server.Close()
	expect(t, open(t, server.URL, "").Delete(t.Context(), "a"), objects.ErrDenied, "tier.ca_file")
	caFile := writeFile(t, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}))
	if err := open(t, server.URL, caFile).Delete(t.Context(), "a"); err != nil {
		t.Error(err)
	}
}

// roleService answers every request in memory, so none can leave the test.
type roleService struct{}

func (roleService) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	text := "role"
	if strings.HasSuffix(r.URL.Path, "/role") {
		text = `{"Code":"Success","AccessKeyId":"of-role","SecretAccessKey":"s"}`
	}
	_, _ = w.WriteString(text)
	return w.Result(), nil
}

func clearAWSVariables(t *testing.T) {
	t.Helper()
	for _, entry := range os.Environ() {
		if name, _, _ := strings.Cut(entry, "="); strings.HasPrefix(name, "AWS_") {
			t.Setenv(name, "")
		}
	}
}

func TestMachineCredentialsUseConfiguredSource(t *testing.T) {
	clearAWSVariables(t)
	own := "http://" + testenv.ReserveAddress(t)
	t.Setenv("HOME", t.TempDir())
	t.Setenv("AWS_EC2_METADATA_SERVICE_ENDPOINT", own)
	t.Setenv("AWS_SECRET_ACCESS_KEY", "s")
	client := &http.Client{Transport: roleService{}}
	for _, step := range []struct{ name, value, want string }{ // each takes precedence over the earlier ones
		{"AWS_EC2_METADATA_DISABLED", "false", "of-role"},
		{"AWS_EC2_METADATA_DISABLED", "true", ""},
		{"AWS_SHARED_CREDENTIALS_FILE", writeFile(t, []byte("[default]\naws_access_key_id=of-file\naws_secret_access_key=s")), "of-file"},
		{"AWS_CONTAINER_CREDENTIALS_FULL_URI", own + "/role", "of-role"},
		{"AWS_ACCESS_KEY_ID", "of-variable", "of-variable"},
	} {
		t.Setenv(step.name, step.value)
		got, err := (&machine{Provider: machineSource(client)}).RetrieveWithCredContext(&credentials.CredContext{Client: client})
		if got.AccessKeyID != step.want || errors.Is(err, objects.ErrDenied) != (step.want == "") {
			t.Errorf("%s: %q, %v", step.name, got.AccessKeyID, err)
		}
	}
	_, err := New(Options{Endpoint: own, Bucket: "logs"})
	expect(t, err, nil, "tier.machine_credentials")
}

// failingService gives out keys that last an hour, unless it is down. It answers in memory.
type failingService struct{ isDown bool }

func (s *failingService) RoundTrip(*http.Request) (*http.Response, error) {
	if s.isDown {
		return nil, io.ErrUnexpectedEOF
	}
	w := httptest.NewRecorder()
	expiry := time.Now().Add(time.Hour).Format(time.RFC3339)
	_, _ = w.WriteString(`{"Code":"Success","AccessKeyId":"a","SecretAccessKey":"s","Expiration":"` + expiry + `"}`)
	return w.Result(), nil
}

func TestMachineCredentialsOutlastAFailureOfTheirService(t *testing.T) {
	clearAWSVariables(t)
	t.Setenv("AWS_CONTAINER_CREDENTIALS_FULL_URI", "http://"+testenv.ReserveAddress(t))
	synctest.Test(t, func(t *testing.T) {
		service := new(failingService)
		client := &http.Client{Transport: service}
		login := credentials.New(&machine{Provider: machineSource(client)})
		for i, step := range []struct {
			after           time.Duration
			isDown, hasKeys bool
		}{{0, true, false}, {0, false, true}, {55 * time.Minute, true, true}, {6 * time.Minute, true, false}, {0, false, true}} {
			<-time.After(step.after)
			service.isDown = step.isDown
			_, err := login.GetWithContext(&credentials.CredContext{Client: client})
			if (err == nil) != step.hasKeys || errors.Is(err, objects.ErrDenied) {
				t.Errorf("step %d: %v", i, err)
			}
		}
	})
}

func TestProfileThatAssumesARoleIsRefusedByName(t *testing.T) {
	profile := &credentials.FileAWSCredentials{Filename: writeFile(t, []byte("[a]\nrole_arn=arn:aws:iam::1:role/r\nsource_profile=b")), Profile: "a"}
	_, err := (&machine{Provider: profile}).RetrieveWithCredContext(nil)
	expect(t, err, objects.ErrDenied, "role_arn")
}

func TestDirectoryBucketIsRefused(t *testing.T) {
	_, err := New(Options{Endpoint: "http://" + testenv.ReserveAddress(t), Bucket: "logs--usw2-az1--x-s3", AccessKey: "a", SecretKey: "s"})
	expect(t, err, nil, "directory bucket")
}
