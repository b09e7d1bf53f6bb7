package trunkline

import (
	"context"
	"fmt"
	"io"
	"net/url"

	"github.com/trunkline-mq/trunkline/internal/payload/natsbucket"
	"github.com/trunkline-mq/trunkline/protocol/answer"
)

// The contents of buckets. NATS clients create and change them.
type (
	// Bucket is a key-value bucket or an object store.
	Bucket = answer.Bucket
	// BucketEntry is one revision of a key.
	BucketEntry = answer.Entry
	// BucketFile describes an object.
	BucketFile = answer.File
)

// Buckets lists the buckets that the user may describe.
func (c *Client) Buckets(ctx context.Context) ([]Bucket, error) {
	var list answer.Buckets
	if err := c.callJSON(ctx, "BUCKET LIST", &list); err != nil {
		return nil, fmt.Errorf("list buckets: %w", err)
	}
	return list.Buckets, nil
}

// BucketKeys returns a page of the keys with a prefix, in order, with the beginnings of their values. Unless next is
// empty, pass it as after to continue.
func (c *Client) BucketKeys(ctx context.Context, bucket, prefix, after string) (_ []BucketEntry, next string, _ error) {
	var page answer.Entries
	err := c.askBucket(ctx, &page, "KEYS", bucket, "prefix="+prefix, "after="+after)
	return page.Entries, page.Next, err
}

// BucketValue returns a revision of a key with its whole value. The revision 0 stands for the present value. It returns
// ErrNotFound if there is none.
func (c *Client) BucketValue(ctx context.Context, bucket, key string, revision uint64) (e BucketEntry, err error) {
	err = c.askBucket(ctx, &e, "GET", bucket, key, fmt.Sprint("revision=", revision))
	return e, err
}

// BucketHistory returns the revisions of a key, the oldest first, with the beginnings of their values.
func (c *Client) BucketHistory(ctx context.Context, bucket, key string) ([]BucketEntry, error) {
	var all answer.Entries
	err := c.askBucket(ctx, &all, "HISTORY", bucket, key)
	return all.Entries, err
}

// BucketFiles works like BucketKeys for an object store.
func (c *Client) BucketFiles(ctx context.Context, bucket, prefix, after string) (_ []BucketFile, next string, _ error) {
	var page answer.Files
	err := c.askBucket(ctx, &page, "FILES", bucket, "prefix="+prefix, "after="+after)
	return page.Files, page.Next, err
}

// DownloadFile writes an object to w, and checks its size and digest. After an error, w may have a part of it.
func (c *Client) DownloadFile(ctx context.Context, store, name string, w io.Writer) (f BucketFile, err error) {
	read := func(from int64) (part answer.FilePart, err error) {
		err = c.askBucket(ctx, &part, "READ", store, name, fmt.Sprint("from=", from))
		return part, err
	}
	err = natsbucket.Download(read, func(part answer.FilePart) error {
		f = part.File
		_, err := w.Write(part.Data)
		return err
	})
	return f, err
}

// askBucket sends a request whose first argument is a bucket.
func (c *Client) askBucket(ctx context.Context, into any, word string, args ...string) error {
	text := "BUCKET " + word
	for _, arg := range args {
		if arg == "" {
			return invalid("the name of a bucket, key or file is empty")
		}
		text += " " + url.PathEscape(arg)
	}
	if err := c.callJSON(ctx, text, into); err != nil {
		return fmt.Errorf("read bucket %s: %w", args[0], err)
	}
	return nil
}
