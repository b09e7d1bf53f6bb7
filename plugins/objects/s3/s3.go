// Package s3 is an object store in a bucket of S3, or of a compatible service with conditional writes. The caller
// retries failed calls. Bodies are streamed, and the signature covers their MD5 sum instead of their bytes.
package s3

import (
	"bytes"
	"cmp"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"path"
	"strings"
	"sync/atomic"

	"github.com/minio/minio-go/v7"

	"github.com/trunkline-mq/trunkline/internal/system/iolock"
	"github.com/trunkline-mq/trunkline/plugins/objects"
	"github.com/trunkline-mq/trunkline/plugins/objects/internal/body"
)

// Name is the name of the plugin.
const Name = "s3"

// Store implements objects.Store.
type Store struct {
	client    *minio.Core
	transport *http.Transport
	bucket    string
	prefix    string // empty, or ends with a slash

	endpoint, region, login string // for messages

	etagForm atomic.Pointer[etagForm] // nil until a write with If-Match has succeeded
}

// Close closes the idle connections.
func (s *Store) Close() error {
	s.transport.CloseIdleConnections()
	return nil
}

// Put implements objects.Store.
func (s *Store) Put(ctx context.Context, upload objects.Upload) (objects.Version, error) {
	if err := upload.Check(); err != nil {
		return "", err
	}
	form := s.etagForm.Load()
	switch {
	case upload.If.Version == "":
		return s.put(ctx, upload, quotedETag)
	case form == nil:
		return s.putInEitherForm(ctx, upload)
	}
	return s.put(ctx, upload, *form)
}

// etagForm is the spelling of an ETag in If-Match. HTTP requires quotes, but Ceph's gateway only matches without them.
type etagForm int

const (
	quotedETag etagForm = iota
	bareETag
)

// putInEitherForm finds the service's etagForm. It keeps the body in memory, because only small objects are replaced.
func (s *Store) putInEitherForm(ctx context.Context, upload objects.Upload) (objects.Version, error) {
	var sent bytes.Buffer
	source := upload.Body
	upload.Body = io.TeeReader(source, &sent)
	form := quotedETag
	version, err := s.put(ctx, upload, form)
	if errors.Is(err, objects.ErrConflict) {
		// A service could ignore the bare form, so a real conflict must not lead to a second write.
		if err := s.checkVersion(ctx, upload.Key, upload.If.Version); err != nil {
			return "", err
		}
		form = bareETag
		upload.Body = io.MultiReader(&sent, source)
		version, err = s.put(ctx, upload, form)
	}
	if err == nil {
		s.etagForm.Store(&form)
	}
	return version, err
}

// checkVersion returns objects.ErrConflict unless an object has a version.
func (s *Store) checkVersion(ctx context.Context, key string, version objects.Version) error {
	content, current, err := s.Get(ctx, key, 0, 1)
	if err == nil {
		_ = content.Close() // only read
	} else if !errors.Is(err, objects.ErrMissing) {
		return err
	}
	if current.Version != version {
		return objects.ErrConflict
	}
	return nil
}

// put makes one request.
func (s *Store) put(ctx context.Context, upload objects.Upload, form etagForm) (objects.Version, error) {
	options := minio.PutObjectOptions{DisableContentSha256: true}
	if upload.If.Absent {
		options.SetMatchETagExcept("*")
	} else if upload.If.Version != "" {
		options.SetMatchETag(string(upload.If.Version))
		if form == bareETag { // the library always adds quotes, but Header shares this slice with the options
			options.Header()["If-Match"][0] = string(upload.If.Version)
		}
	}
	content := &revocable{source: body.NewReader(ctx, upload.Body, upload.Size)}
	defer content.revoke()
	sum := base64.StdEncoding.EncodeToString(upload.MD5[:])
	stored, err := s.client.PutObject(ctx, s.bucket, s.prefix+upload.Key, content, upload.Size, sum, "", options)
	switch status := minio.ToErrorResponse(err).StatusCode; {
	case status == http.StatusPreconditionFailed, isMissing(err) && upload.If.Version != "":
		return "", objects.ErrConflict
	case status == http.StatusNotImplemented && upload.If != objects.Condition{}:
		return "", fmt.Errorf("%w: %s (tier.endpoint) does not implement If-Match or If-None-Match; use another store", objects.ErrUnconditional, s.endpoint)
	case err != nil: // also 409 for concurrent writes, after which the condition may still hold
		return "", s.explain(ctx, putPermission, err)
	case stored.ETag == "":
		return "", fmt.Errorf("%s answers without an ETag; check that tier.endpoint is a service for S3", s.endpoint)
	}
	return objects.Version(stored.ETag), nil
}

// revocable keeps net/http from reading a body after an early answer.
type revocable struct {
	mu     iolock.Mutex
	source io.Reader // nil after revoke
}

func (r *revocable) Read(p []byte) (int, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.source == nil {
		return 0, errors.New("the upload has ended")
	}
	return r.source.Read(p)
}

func (r *revocable) revoke() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.source = nil
}

// Get implements objects.Store.
func (s *Store) Get(ctx context.Context, key string, from, length int64) (io.ReadCloser, objects.Info, error) {
	if err := objects.CheckGet(key, from, length); err != nil {
		return nil, objects.Info{}, err
	}
	var options minio.GetObjectOptions
	if length != objects.ToEnd && length < math.MaxInt64-from {
		options.Set("Range", fmt.Sprintf("bytes=%d-%d", from, from+length-1))
	} else if from > 0 {
		options.Set("Range", fmt.Sprintf("bytes=%d-", from))
	}
	content, found, header, err := s.client.GetObject(ctx, s.bucket, s.prefix+key, options)
	if minio.ToErrorResponse(err).StatusCode == http.StatusRequestedRangeNotSatisfiable { // that answer lacks the version
		content = http.NoBody
		found, err = s.client.StatObject(ctx, s.bucket, s.prefix+key, minio.StatObjectOptions{})
		if found.Size > from || minio.ToErrorResponse(err).StatusCode == http.StatusNotFound {
			return nil, objects.Info{}, fmt.Errorf("%s has changed during the request", key)
		}
	}
	if isMissing(err) {
		return nil, objects.Info{}, objects.ErrMissing
	}
	if err != nil {
		return nil, objects.Info{}, s.explain(ctx, "s3:GetObject and s3:ListBucket", err)
	}
	info := describe(key, found)
	var first, last int64
	if text := header.Get("Content-Range"); text != "" {
		_, err = fmt.Sscanf(text, "bytes %d-%d/%d", &first, &last, &info.Size)
	}
	size := info.BodySize(from, length)
	if err != nil || info.Size < 0 || info.Version == "" || size > 0 && first != from {
		_ = content.Close() // only read
		return nil, objects.Info{}, fmt.Errorf("%s answers without the requested range, a size or an ETag; check that tier.endpoint is a service for S3",
			s.endpoint)
	}
	return body.NewReadCloser(ctx, content, size), info, nil
}

func describe(key string, found minio.ObjectInfo) objects.Info {
	return objects.Info{Key: key, Size: found.Size, Version: objects.Version(found.ETag), Modified: found.LastModified}
}

// List implements objects.Store. It leaves out names that are no keys, such as the markers of folders.
func (s *Store) List(ctx context.Context, prefix, after string, limit int) (page []objects.Info, _ error) {
	if err := objects.CheckList(prefix, limit); err != nil {
		return nil, err
	}
	options := minio.ListObjectsOptions{Prefix: s.prefix + prefix, MaxKeys: limit, Recursive: true, FetchOwner: new(false)}
	// SeaweedFS lists wrongly from a start outside the prefix, and from any start unless the prefix is a whole folder.
	if after != "" && strings.HasPrefix(after, prefix) {
		options.Prefix, _ = path.Split(options.Prefix)
		options.StartAfter = s.prefix + after
	} else if after > prefix {
		return nil, ctx.Err()
	}
	for found := range s.client.ListObjectsIter(ctx, s.bucket, options) {
		if found.Err != nil {
			return nil, s.explain(ctx, "s3:ListBucket", found.Err)
		}
		if !strings.HasPrefix(found.Key, s.prefix+prefix) {
			break
		}
		if key := found.Key[len(s.prefix):]; objects.CheckKey(key) == nil {
			page = append(page, describe(key, found))
		}
		if len(page) == limit {
			break
		}
	}
	return page, ctx.Err() // the library ends a cancelled listing silently
}

// Delete implements objects.Store.
func (s *Store) Delete(ctx context.Context, key string) error {
	if err := cmp.Or(objects.CheckKey(key), ctx.Err()); err != nil {
		return err
	}
	if err := s.client.RemoveObject(ctx, s.bucket, s.prefix+key, minio.RemoveObjectOptions{}); err != nil && !isMissing(err) {
		return s.explain(ctx, "s3:DeleteObject", err)
	}
	return nil
}
