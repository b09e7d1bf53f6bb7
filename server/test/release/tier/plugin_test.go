package tier

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/objects"
	"github.com/trunkline-mq/trunkline/plugins/objects/s3"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/s3server"
)

func s3Options(at s3server.Endpoint) s3.Options {
	return s3.Options{Endpoint: at.URL(), Bucket: s3server.Bucket, Prefix: "a/b", AccessKey: at.Key, SecretKey: s3server.SecretKey}
}

func openS3(t testing.TB, o s3.Options) *s3.Store {
	t.Helper()
	store, err := s3.New(o)
	if err != nil {
		t.Fatal(err)
	}
	return store
}

func TestPluginS3(t *testing.T) { s3server.WithEach(t, testPlugin) }

func testPlugin(t *testing.T, service *s3server.Server) {
	t.Run("passes its suite", func(t *testing.T) {
		config, _ := json.Marshal(map[string]s3.Options{"s3": s3Options(service.Endpoint)})
		out, err := exec.Command(harness.Binary("trunkline"), "plugin", "test", "s3", "--kind", "objects", "--config", string(config)).CombinedOutput()
		if err != nil {
			t.Errorf("%v\n%s", err, out)
		}
	})
	t.Run("names wrong settings", func(t *testing.T) { testWrongSettings(t, service) })
	t.Run("lets doctor name a wrong key", func(t *testing.T) { testDoctorWithoutTopics(t, service) })
	t.Run("lists in pages", func(t *testing.T) { testPages(t, service) })
	t.Run("outlasts faults", func(t *testing.T) { testFaultsOfTheBucket(t, service) })
}

func testWrongSettings(t *testing.T, service *s3server.Server) {
	for want, spoil := range map[string]func(*s3.Options){
		"tier.url":        func(o *s3.Options) { o.Bucket = "other" },
		"tier.access_key": func(o *s3.Options) { o.AccessKey = "other" },
		"tier.secret_key": func(o *s3.Options) { o.SecretKey = "other" },
		"s3:PutObject":    func(o *s3.Options) { o.AccessKey = s3server.ReadOnlyKey },
	} {
		o := s3Options(service.Endpoint)
		spoil(&o)
		if o.AccessKey == s3server.ReadOnlyKey && service.Key == s3server.AdminKey { // the service has no other keys
			continue
		}
		store := openS3(t, o)
		err := objects.Probe(t.Context(), store, "probes/1")
		t.Log(err)
		if !errors.Is(err, objects.ErrDenied) || !strings.Contains(err.Error(), want) {
			t.Errorf("want a refusal that names %s", want)
		}
		_, _, getErr := store.Get(t.Context(), "none", 0, 1)
		_, listErr := store.List(t.Context(), "", "", 1)
		isDenied := o.AccessKey != s3server.ReadOnlyKey
		if errors.Is(getErr, objects.ErrDenied) != isDenied || errors.Is(listErr, objects.ErrDenied) != isDenied {
			t.Errorf("%s: get: %v; list: %v", want, getErr, listErr)
		}
	}
}

func testDoctorWithoutTopics(t *testing.T, service *s3server.Server) {
	s := harness.StartIn(t, append(service.Env("doctor"), "TRUNKLINE_TIER_SECRET_KEY=other"))
	console := harness.NewConsole(t, s.Client)
	harness.Eventually(t, "doctor names the key once", func() bool {
		out, _ := console.Run(t, "trunkline doctor")
		return strings.Count(out, "tier.secret_key") == 1
	})
}

func testPages(t *testing.T, service *s3server.Server) {
	store := openS3(t, s3Options(service.Endpoint))
	want := []string{"id/topic.json"}
	for _, partition := range []int{0, 1, 10, 11, 2} {
		for _, name := range []string{"00-a", "00-a.index", "10-b", "manifest"} {
			want = append(want, fmt.Sprintf("id/%d/%s", partition, name))
		}
	}
	slices.Sort(want)
	for _, key := range want {
		if _, err := store.Put(t.Context(), objects.NewUpload(key, nil, objects.Condition{})); err != nil {
			t.Fatal(err)
		}
	}
	for _, prefix := range []string{"", "id/"} {
		for i, after := range append([]string{""}, want...) {
			page, err := store.List(t.Context(), prefix, after, 6)
			if err != nil || !slices.EqualFunc(page, want[i:min(i+6, len(want))], func(info objects.Info, key string) bool { return info.Key == key }) {
				t.Errorf("%q after %q: %v, %v", prefix, after, page, err)
			}
		}
	}
}

func testFaultsOfTheBucket(t *testing.T, service *s3server.Server) {
	proxy := service.Proxy(t)
	store := openS3(t, s3Options(proxy.Endpoint))
	proxy.Set(s3server.Faults{StripConditions: true})
	if err := objects.Probe(t.Context(), store, "probes/1"); !errors.Is(err, objects.ErrUnconditional) {
		t.Errorf("without conditions: %v", err)
	}
	for _, faults := range []s3server.Faults{{Hang: true}, {Refuse: true}, {Delay: time.Hour}} {
		proxy.Set(faults)
		ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
		if _, err := store.List(ctx, "", "", 1); err == nil || errors.Is(err, objects.ErrDenied) {
			t.Errorf("%+v: %v", faults, err)
		}
		cancel()
	}
	proxy.Set(s3server.Faults{Delay: time.Millisecond})
	if _, err := store.Put(t.Context(), objects.NewUpload("kept", []byte("content"), objects.Condition{})); err != nil {
		t.Fatal(err)
	}
	service.Restart()
	before := proxy.Requests.Load()
	body, _, err := store.Get(t.Context(), "kept", 3, 3)
	if err != nil {
		t.Fatal(err)
	}
	data, err := io.ReadAll(body)
	if requests := proxy.Requests.Load() - before; errors.Join(err, body.Close()) != nil || string(data) != "ten" || requests != 1 {
		t.Errorf("after a kill: %q in %d requests, %v", data, requests, err)
	}
}
