package schema

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trunkline-mq/trunkline/internal/payload/schema/registrytest"
)

// slowRegistry responds without a socket, so that it runs under the fake clock.
type slowRegistry struct {
	fixture
	delay atomic.Int64
}

func newSlowRegistry(delay time.Duration, schemas int) *slowRegistry {
	s := &slowRegistry{fixture: fixture{must(New(Config{URL: "http://registry.invalid"})), registrytest.New()}}
	s.client.base = "memory://registry"
	s.client.transport.RegisterProtocol("memory", s)
	s.delay.Store(int64(delay))
	for i := range schemas {
		s.remote.Add("s", formatAvro, record(fmt.Sprint("R", i)))
	}
	return s
}

func (s *slowRegistry) RoundTrip(request *http.Request) (*http.Response, error) {
	select {
	case <-request.Context().Done():
		return nil, request.Context().Err()
	case <-time.After(time.Duration(s.delay.Load())):
	}
	recorder := httptest.NewRecorder()
	s.remote.ServeHTTP(recorder, request)
	return recorder.Result(), nil
}

func (r *Registry) try(ctx context.Context, id int) error {
	_, err := r.Decode(ctx, Part{Data: frame(id, nil)}, nil)
	return err
}

func TestHangingRegistryCostsOneTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSlowRegistry(0, 2)
		must(0, s.try(t.Context(), 1))
		s.delay.Store(int64(time.Hour))
		start := time.Now()
		for id := 2; id < 10002; id++ {
			<-time.After(time.Millisecond)
			if err := s.try(t.Context(), id); !errors.Is(err, ErrUnavailable) {
				t.Fatal(err)
			}
		}
		if waited := time.Since(start) - 10*time.Second; waited > RequestTimeout+time.Second {
			t.Errorf("the reader waited %v", waited)
		}
		must(0, s.try(t.Context(), 1))
		s.delay.Store(0)
		<-time.After(RequestTimeout + outagePause)
		must(0, s.try(t.Context(), 2))
	})
}

func TestSharedLookupSurvivesItsFirstCaller(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSlowRegistry(time.Second, 1)
		ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		wantError(t, s.try(ctx, 1), "deadline")
		var readers sync.WaitGroup
		for range 50 {
			readers.Go(func() { must(0, s.try(t.Context(), 1)) })
		}
		readers.Wait()
		if n := s.remote.Requests(); n != 1 {
			t.Errorf("%d requests", n)
		}
	})
}

func TestUnknownIDsDoNotStarveKnownIDs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSlowRegistry(time.Millisecond, 300)
		for i := range 10000 {
			wantError(t, s.try(t.Context(), 301+i), "not found")
			wantError(t, s.try(t.Context(), int(uint32(i+1)*2654435761)), "not found")
		}
		if n := s.remote.Requests(); n > 400 {
			t.Errorf("%d requests", n)
		}
		for id := 1; id <= 300; id++ {
			if id >= 256 {
				_ = s.try(t.Context(), id) // among the unknown ids, it must recur
			}
			must(0, s.try(t.Context(), id))
		}
		id := s.remote.Add("s", formatAvro, `"null"`)
		must(s.Encoder(t.Context(), Choice{ID: id}))
		must(0, s.try(t.Context(), id))
	})
}

func TestCacheStaysWithinItsLimit(t *testing.T) {
	var c cache
	for id := range 5000 {
		c.put(&compiled{key: schemaKey{id: id}, bytes: CacheBytesMax / 4})
		c.put(&compiled{key: schemaKey{id: -id}, err: errNotFound})
	}
	if len(c.schemas) != 4 || len(c.failures) > failuresMax || c.get(schemaKey{id: 4999}) == nil {
		t.Errorf("%d schemas and %d failures", len(c.schemas), len(c.failures))
	}
}

func TestLoginWithTLSAndPathPrefix(t *testing.T) {
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if _, password, _ := r.BasicAuth(); password != "secret" && r.Header.Get("Authorization") != "Bearer secret" {
			http.Error(w, password, http.StatusUnauthorized)
			return
		}
		http.StripPrefix("/api", registrytest.New()).ServeHTTP(w, r)
	}))
	defer server.Close()
	host := server.Listener.Addr().String()
	for config, want := range map[Config]string{
		{URL: "https://u:secret@" + host + "/api/"}:               "<nil>",
		{URL: server.URL + "/api", User: "u", Password: "secret"}: "<nil>",
		{URL: server.URL + "/api", Token: "secret"}:               "<nil>",
		{URL: server.URL, Token: "secret"}:                        "check the URL",
		{URL: "https://u:secret2@" + host + "/api"}:               "refused the login",
		{URL: "https://u:secret%@" + host}:                        "must have the form",
		{URL: server.URL, Token: "secret\n"}:                      "line break",
	} {
		config.TLS = server.Client().Transport.(*http.Transport).TLSClientConfig
		r, err := New(config)
		if err == nil {
			err = r.Check(t.Context())
			r.Close()
		}
		if got := fmt.Sprint(err); !strings.Contains(got, want) || strings.Contains(got, "secret") {
			t.Errorf("%s: got %s, want %s", config.URL, got, want)
		}
	}
}

func TestBadResponsesMeanUnavailable(t *testing.T) {
	other := serve(t, http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("the redirect was followed") }))
	for name, handler := range map[string]http.HandlerFunc{
		"redirect": http.RedirectHandler(other, http.StatusFound).ServeHTTP,
		"failure":  func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusInternalServerError) },
		"web page": func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, "<html>") },
		"endless": func(w http.ResponseWriter, _ *http.Request) {
			for err := error(nil); err == nil; {
				_, err = w.Write(make([]byte, 1<<16))
			}
		},
	} {
		if err := must(New(Config{URL: serve(t, handler)})).try(t.Context(), 1); !errors.Is(err, ErrUnavailable) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestOnlyRegisteredSchemasAreLoaded(t *testing.T) {
	f := newFixture(t)
	for _, subject := range []string{".", "..", "a/../../config"} {
		f.check(t, Choice{Subject: subject}, example{result: "!cannot be the name"})
	}
	if f.try(t.Context(), 0) == nil || f.remote.Requests() > 0 {
		t.Error("the registry was contacted")
	}
	other := serve(t, http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("another server was contacted") }))
	file := filepath.Join(t.TempDir(), "schema.json")
	must(0, os.WriteFile(file, []byte("{}"), 0o600))
	for _, text := range []string{`{"$ref":"` + other + `"}`, `{"$schema":"` + other + `"}`, `{"$ref":"file://` + file + `"}`} {
		id := f.remote.Add("s", formatJSON, text)
		f.check(t, Choice{ID: id}, example{result: "!not among the registered references"})
		must(f.Decode(t.Context(), Part{Data: frame(id, []byte("1"))}, nil))
	}
}

func TestReferencesMayBeSoftDeletedButNotEndless(t *testing.T) {
	remote := registrytest.New()
	remote.Add("0", formatAvro, record("R0"))
	for i := range ReferencesMax + 1 {
		remote.Add(fmt.Sprint(i+1), formatAvro, record(fmt.Sprint("R", i+1), "r", fmt.Sprintf(`"R%d"`, i)), ref("r", fmt.Sprint(i)))
	}
	r := must(New(Config{URL: serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.RequestURI == "/subjects/0/versions/1" {
			http.NotFound(w, r)
			return
		}
		remote.ServeHTTP(w, r)
	}))}))
	must(0, r.try(t.Context(), 20))
	wantError(t, r.try(t.Context(), ReferencesMax+2), "limit of 100 references")
}

func TestBuiltinImportsCompile(t *testing.T) {
	text := `import "confluent/types/decimal.proto"; import "confluent/type/variant.proto";`
	for name := range googleTypes() {
		text += `import "google/type/` + name + `.proto";`
	}
	must(compileProto(t.Context(), []source{{Text: text + "message M { optional confluent.type.Decimal d = 1; }"}}))
}

func TestNewRefusesCertificatesWithoutHTTPS(t *testing.T) {
	_, err := New(Config{URL: "http://registry.invalid", TLS: &tls.Config{}})
	wantError(t, err, "https://")
}
