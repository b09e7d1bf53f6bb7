package api

import (
	"slices"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

func mirrorInfo(c *call) *errcode.Error {
	return c.run(request.MirrorInfo{Name: c.r.PathValue("mirror")})
}

func promoteMirror(c *call) *errcode.Error {
	waited, err := c.number("waited_ms", 0)
	if err != nil {
		return err
	}
	r := request.Promote{Name: c.r.PathValue("mirror"), Force: c.flag("force"), Waited: time.Duration(max(waited, 0)) * time.Millisecond}
	if c.query.Has("topics") {
		r.Topics = strings.Split(c.query.Get("topics"), ",")
	}
	if slices.Contains(r.Topics, "") {
		return errcode.New(errcode.BadArgs, "topics contains an empty name", "name the topics, or leave the parameter out to promote all")
	}
	return c.run(r)
}
