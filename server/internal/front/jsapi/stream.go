package jsapi

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/server/internal/service/streams"
)

var errNameMismatch = &streams.Fault{Code: 400, ErrCode: 10056, Description: "stream name in subject does not match request"}

// parseStream parses the configuration of a stream.
func parseStream(text []byte, name string) (streams.StreamConfig, *streams.Fault) {
	var ask struct {
		streams.StreamConfig
		Pedantic bool `json:"pedantic"`
	}
	fault := parseConfig(text, &ask, streamHints)
	c := ask.StreamConfig
	switch {
	case fault != nil:
		return c, fault
	case c.Name != name:
		return c, errNameMismatch
	case ask.Pedantic:
		return c, cmp.Or(c.CheckPedantic(), checkSourceFields(text))
	}
	return c, checkSourceFields(text)
}

// createStream answers STREAM.CREATE.<stream>.
func (c call) createStream(ctx context.Context) (any, *streams.Fault) {
	config, fault := parseStream(c.Payload, c.names[0])
	if fault != nil {
		return nil, fault
	}
	info, created, fault := c.streams.CreateStream(ctx, c.Client, config)
	return struct {
		streams.StreamInfo
		DidCreate bool `json:"did_create,omitempty"`
	}{info, created}, fault
}

// updateStream answers STREAM.UPDATE.<stream>.
func (c call) updateStream(ctx context.Context) (any, *streams.Fault) {
	config, fault := parseStream(c.Payload, c.names[0])
	if fault != nil {
		return nil, fault
	}
	return c.streams.UpdateStream(ctx, c.Client, config)
}

// subjectsLimit is how many subjects an answer describes.
const subjectsLimit = 100_000

// streamInfo answers STREAM.INFO.<stream>.
func (c call) streamInfo(ctx context.Context) (any, *streams.Fault) {
	var ask struct {
		Offset  int    `json:"offset"`
		Filter  string `json:"subjects_filter"`
		Deleted bool   `json:"deleted_details"`
	}
	if fault := c.parse(&ask); fault != nil {
		return nil, fault
	}
	info, fault := c.streams.StreamWithSubjects(ctx, c.Client, c.names[0], ask.Filter)
	if fault == nil && ask.Deleted && info.State.NumDeleted > 0 {
		info.State.Deleted, fault = c.streams.Deleted(ctx, c.Client, c.names[0])
	}
	if ask.Filter == "" {
		return info, fault
	}
	var part page
	part, info.State.Subjects = cutSubjects(info.State.Subjects, ask.Offset, subjectsLimit)
	return struct {
		page
		streams.StreamInfo
	}{part, info}, fault
}

// cutSubjects works like cut for the subjects in the order of their names. It sorts them only if the page lacks some.
func cutSubjects(all map[string]int64, offset, limit int) (page, map[string]int64) {
	if offset <= 0 && len(all) <= limit {
		return page{Total: len(all), Limit: limit}, all
	}
	part, names := cut(slices.Sorted(maps.Keys(all)), offset, limit)
	some := make(map[string]int64, len(names))
	for _, name := range names {
		some[name] = all[name]
	}
	return part, some
}

// topics returns the page of topics that a request selects.
func (c call) topics(limit int) (part page, names []string, _ *streams.Fault) {
	var ask listRequest
	if fault := c.parse(&ask); fault != nil {
		return part, nil, fault
	}
	part, names = cut(c.streams.Topics(c.Client, ask.Subject), ask.Offset, limit)
	return part, names, nil
}

// streamNames answers STREAM.NAMES. Clients use it to find the stream of a subject.
func (c call) streamNames(context.Context) (any, *streams.Fault) {
	part, names, fault := c.topics(namesLimit)
	for i, name := range names {
		names[i] = address.Fold(name)
	}
	return struct {
		page
		Streams []string `json:"streams"`
	}{part, names}, fault
}

// streamList answers STREAM.LIST. As in NATS, the field missing names each stream whose state is unknown.
func (c call) streamList(ctx context.Context) (any, *streams.Fault) {
	part, names, fault := c.topics(listLimit)
	all := make([]listedStream, 0, len(names))
	elsewhere := coordinators{api: c.api, client: c.Client}
	isMirror := c.isFromMirror()
	var missing []string
	for _, name := range names {
		info, failure := c.api.streams.For(name).Stream(ctx, c.Client, name, elsewhere.consumers)
		switch failure {
		case nil:
			all = append(all, listedStream{StreamInfo: info})
		case streams.ErrNoStream: // it was deleted in the meantime
		default:
			if offline, ok := c.api.streams.For(name).OfflineStream(c.Client, name); ok && failure.IsOffline() && !isMirror {
				all = append(all, listedStream{StreamInfo: offline})
			}
			if !isMirror { // a mirror knows its copies by their topic names
				name = address.Fold(name)
			}
			missing = append(missing, name)
		}
	}
	if isMirror {
		for i := range all {
			all[i].Details = c.streams.SourceDetails(ctx, c.Client, all[i].Config.Name)
		}
	}
	return struct {
		page
		Streams []listedStream `json:"streams"`
		Missing []string       `json:"missing,omitempty"`
	}{part, all, missing}, fault
}

// deleteStream answers STREAM.DELETE.<stream>.
func (c call) deleteStream(ctx context.Context) (any, *streams.Fault) {
	return success{true}, c.streams.DeleteStream(ctx, c.Client, c.names[0])
}

// purgeStream answers STREAM.PURGE.<stream>.
func (c call) purgeStream(ctx context.Context) (any, *streams.Fault) {
	var ask streams.PurgeRequest
	if fault := c.parse(&ask); fault != nil {
		return nil, fault
	}
	purged, fault := c.streams.Purge(ctx, c.Client, c.names[0], ask)
	return struct {
		success
		Purged int64 `json:"purged"`
	}{success{true}, purged}, fault
}

// getMessage answers STREAM.MSG.GET.<stream>.
func (c call) getMessage(ctx context.Context) (any, *streams.Fault) {
	var ask struct {
		streams.GetRequest
		mirrorRequest
	}
	if fault := c.parse(&ask); fault != nil {
		return nil, fault
	}
	m, fault := c.streams.Get(ctx, c.Client, c.names[0], ask.GetRequest)
	var details *messageDetails
	if ask.IsMirror {
		details = &messageDetails{m.FieldsSum}
	}
	return struct {
		Message streams.Message `json:"message"`
		Details *messageDetails `json:"trunkline,omitempty"`
	}{m, details}, fault
}

// deleteMessage answers STREAM.MSG.DELETE.<stream>.
func (c call) deleteMessage(ctx context.Context) (any, *streams.Fault) {
	var ask struct {
		Seq     uint64 `json:"seq"`
		NoErase bool   `json:"no_erase"`
	}
	if fault := c.parse(&ask); fault != nil {
		return nil, fault
	}
	if ask.NoErase {
		return success{true}, c.streams.DeleteMessage(ctx, c.Client, c.names[0], ask.Seq)
	}
	return success{true}, c.streams.EraseMessage(ctx, c.Client, c.names[0], ask.Seq)
}

// noResponders is the status for a subject without subscribers.
const noResponders = "503"

// directGet answers DIRECT.GET.<stream> and DIRECT.GET.<stream>.<subject> with the messages themselves.
func (c call) directGet(ctx context.Context) (any, *streams.Fault) {
	ask := streams.GetRequest{Last: strings.Join(c.names[2:], ".")}
	if len(c.Reply) == 0 {
		return nil, nil
	}
	if c.names[0] != "GET" {
		return c.status(noResponders)
	}
	isMalformed := len(c.names) == 2 && c.parse(&ask) != nil
	var m streams.Message
	var fault *streams.Fault
	isBatch := ask.IsBatch() && !isMalformed
	if isBatch {
		fault = c.streams.GetBatch(ctx, c.Client, c.names[1], ask, c.batchReply())
	} else {
		m, fault = c.streams.Get(ctx, c.Client, c.names[1], ask)
	}
	switch {
	case fault == streams.ErrNoStream:
		return c.status(noResponders)
	case len(c.names) == 2 && len(c.Payload) == 0:
		return c.status("408 Empty Request")
	case isMalformed:
		return c.status("408 Malformed Request")
	case fault == streams.ErrNoMessage:
		return c.status("404 Message Not Found")
	case fault == streams.ErrBadRequest:
		return c.status("408 Bad Request")
	case fault == streams.ErrEmptyRequest, fault == streams.ErrNoResults, fault == streams.ErrTooManyResults:
		return c.status(strconv.Itoa(fault.Code) + " " + fault.Description)
	case fault != nil:
		return c.status("408 Bad Request: " + fault.Description)
	case !isBatch:
		c.api.reply(c.Request, m.DirectHeader(), m.Data)
	}
	return nil, nil
}

// batchReply limits the batch for a client of another broker, because that broker does not report a slow client.
func (c call) batchReply() streams.BatchReply {
	to := streams.BatchReply{Subject: string(c.Reply)}
	if c.Remote {
		to.Room = int(c.api.pendingMax.Load() / 2)
	}
	return to
}
