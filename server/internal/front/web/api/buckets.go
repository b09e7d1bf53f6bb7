package api

import (
	"net/http"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/payload/natsbucket"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/front/web"
)

func (c *call) bucket() string { return c.r.PathValue("bucket") }

func (c *call) bucketPage() (request.BucketPage, *errcode.Error) {
	limit, err := c.number("limit", 1)
	return request.BucketPage{Bucket: c.bucket(), Prefix: c.query.Get("prefix"), After: c.query.Get("after"), Limit: max(limit, 0)}, err
}

func listKeys(c *call) *errcode.Error {
	page, err := c.bucketPage()
	if err != nil {
		return err
	}
	return c.run(request.ListKeys{BucketPage: page})
}

func getKey(c *call) *errcode.Error {
	revision, err := request.ParseOptionalNumber("revision", c.query.Get("revision"))
	if err != nil {
		return err
	}
	return c.run(request.GetKey{Bucket: c.bucket(), Key: c.r.PathValue("key"), Revision: revision})
}

func putKey(c *call) *errcode.Error {
	value, err := c.body(c.gate.Records.PayloadMax, c.gate.Records.TooLarge())
	if err != nil {
		return err
	}
	return c.changeKey(natsbucket.Change{Value: value})
}

func deleteKey(c *call) *errcode.Error { return c.changeKey(natsbucket.Change{IsDelete: true}) }

func (c *call) changeKey(change natsbucket.Change) *errcode.Error {
	change.Bucket, change.Key = c.bucket(), c.r.PathValue("key")
	if c.query.Has("revision") {
		revision, err := request.ParseOptionalNumber("revision", c.query.Get("revision"))
		if err != nil {
			return err
		}
		change.Expected = new(uint64(revision))
	}
	receipt, err := c.gate.Records.ChangeKey(c.r.Context(), c.client, change)
	if err == nil {
		web.WriteJSON(c.w, http.StatusOK, receipt)
	}
	return err
}

func keyHistory(c *call) *errcode.Error {
	return c.run(request.KeyHistory{Bucket: c.bucket(), Key: c.r.PathValue("key")})
}

func listFiles(c *call) *errcode.Error {
	page, err := c.bucketPage()
	if err != nil {
		return err
	}
	return c.run(request.ListFiles{BucketPage: page})
}

func getFile(c *call) *errcode.Error {
	return web.SendFile(c.w, c.r, c.client, request.ReadFile{Bucket: c.bucket(), Name: c.r.PathValue("file")})
}
