package api

import (
	"github.com/trunkline-mq/trunkline/internal/request"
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
