package console

import (
	"net/url"
	"slices"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/payload/natsbucket"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/front/web"
)

func bucketPath(b answer.Bucket) string { return "/buckets/" + url.PathEscape(b.Name) + "/" + b.Kind }

func (v *visit) buckets() *errcode.Error {
	all, err := ask(v, request.ListBuckets{})
	if err != nil {
		return err
	}
	activity, err := v.client.Monitor().Activity(v.r.Context())
	l := paginate(v.r.Form, all.Buckets, func(b answer.Bucket) string { return b.Name }, nil)
	return v.show(data{"List": l, "Activity": activity.Topics, "ActivityErr": err})
}

func (v *visit) bucketPage() request.BucketPage {
	return request.BucketPage{Bucket: v.r.PathValue("name"), Prefix: v.r.Form.Get("prefix"), After: v.r.Form.Get("after"), Limit: rowsMax}
}

func (v *visit) keys() *errcode.Error {
	page := v.bucketPage()
	found, err := ask(v, request.ListKeys{BucketPage: page})
	if err != nil {
		return err
	}
	return v.show(data{"Title": page.Bucket, "Bucket": natsbucket.Keys(page.Bucket), "Rows": found.Entries, "Next": found.Next})
}

// key shows the history of a key, and the value of one revision.
func (v *visit) key() *errcode.Error {
	b := natsbucket.Keys(v.r.PathValue("name"))
	key := v.r.Form.Get("key")
	revision, err := request.ParseOptionalNumber("revision", v.r.Form.Get("revision"))
	if err != nil {
		return err
	}
	history, err := ask(v, request.KeyHistory{Bucket: b.Name, Key: key})
	if err != nil {
		return err
	}
	slices.Reverse(history.Entries)
	shown := history.Entries[0]
	if revision != 0 || shown.Truncated {
		shown, err = ask(v, request.GetKey{Bucket: b.Name, Key: key, Revision: revision})
	}
	value := row{Value: contentOf(shown.Value(), singleBytes), Bytes: shown.Bytes, IsCut: shown.Bytes > singleBytes}
	return v.show(data{"Title": key, "Bucket": b, "Newest": history.Entries[0], "Shown": shown, "Value": value, "Rows": history.Entries, "Err": err})
}

func (v *visit) files() *errcode.Error {
	page := v.bucketPage()
	found, err := ask(v, request.ListFiles{BucketPage: page})
	if err != nil {
		return err
	}
	return v.show(data{"Title": page.Bucket, "Bucket": natsbucket.Files(page.Bucket), "Rows": found.Files, "Next": found.Next})
}

func (v *visit) file() *errcode.Error {
	return web.SendFile(v.w, v.r, v.client, request.ReadFile{Bucket: v.r.PathValue("name"), Name: v.r.Form.Get("name")})
}
