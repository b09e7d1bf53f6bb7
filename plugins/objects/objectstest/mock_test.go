package objectstest

import (
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/objects"
)

// mock serves a directory as the bucket "logs" of S3.
type mock struct {
	root  string
	store objects.Store
}

// startMock returns the URL of a new mock.
func startMock(t testing.TB) string {
	root := t.TempDir()
	server := httptest.NewServer(mock{root, openStore(root)})
	t.Cleanup(server.Close)
	return server.URL
}

func refuse(w http.ResponseWriter, status int, code string) {
	w.WriteHeader(status)
	_, _ = fmt.Fprintf(w, "<Error><Code>%s</Code></Error>", code)
}

func (m mock) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var err error
	switch key := strings.TrimPrefix(r.URL.Path, "/logs/"); {
	case key == "":
		m.list(w, r)
	case r.Method == http.MethodPut:
		err = m.put(w, r, key)
	case r.Method == http.MethodDelete:
		err = m.store.Delete(r.Context(), key)
		w.WriteHeader(http.StatusNoContent)
	default:
		err = m.get(w, r, key)
	}
	switch {
	case errors.Is(err, objects.ErrMissing):
		refuse(w, http.StatusNotFound, "NoSuchKey")
	case errors.Is(err, objects.ErrConflict):
		refuse(w, http.StatusPreconditionFailed, "PreconditionFailed")
	case err != nil:
		refuse(w, http.StatusBadRequest, "BadDigest")
	}
}

func (m mock) put(w http.ResponseWriter, r *http.Request, key string) error {
	if r.Header.Get("X-Amz-Content-Sha256") != "UNSIGNED-PAYLOAD" {
		return errors.New("the body was hashed")
	}
	upload := objects.Upload{Key: key, Body: r.Body, Size: r.ContentLength}
	upload.If.Absent = r.Header.Get("If-None-Match") == "*"
	upload.If.Version = objects.Version(strings.Trim(r.Header.Get("If-Match"), `"`))
	copy(upload.MD5[:], must(base64.StdEncoding.DecodeString(r.Header.Get("Content-Md5"))))
	version, err := m.store.Put(r.Context(), upload)
	w.Header().Set("ETag", strconv.Quote(string(version)))
	return err
}

func (m mock) get(w http.ResponseWriter, r *http.Request, key string) error {
	body, info, err := m.store.Get(r.Context(), key, 1, 1)
	if err != nil {
		return err
	}
	w.Header().Set("ETag", strconv.Quote(string(info.Version)))
	http.ServeFile(w, r, filepath.Join(m.root, key))
	return body.Close()
}

// list returns short pages, as S3 may.
func (m mock) list(w io.Writer, r *http.Request) {
	const pageSize = 3
	after := max(r.FormValue("start-after"), r.FormValue("continuation-token"))
	page := must(m.store.List(r.Context(), r.FormValue("prefix"), after, pageSize))
	_, _ = fmt.Fprintf(w, "<ListBucketResult><IsTruncated>%t</IsTruncated>", len(page) == pageSize)
	for _, info := range page {
		after = info.Key
		_, _ = fmt.Fprintf(w, "<Contents><Key>%s</Key><Size>%d</Size><LastModified>%s</LastModified></Contents>",
			info.Key, info.Size, info.Modified.Format(time.RFC3339))
	}
	_, _ = fmt.Fprintf(w, "<NextContinuationToken>%s</NextContinuationToken></ListBucketResult>", after)
}
