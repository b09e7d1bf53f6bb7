package api

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/budget"
	"github.com/trunkline-mq/trunkline/server/internal/front/web"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

const (
	// jsonBytesMax limits a body in JSON.
	jsonBytesMax = 64 << 10
	// settingsBytesMax limits a body with settings. It has room for a partitioner's settings in which every character is escaped.
	settingsBytesMax = 2 << 20
	// settingsCopies is how often such a body is in memory while it is decoded.
	settingsCopies = 6
)

// call is one request for a route.
type call struct {
	w      http.ResponseWriter
	r      *http.Request
	gate   *web.Gate
	client *service.Client
	query  url.Values // set by checkInput
}

// flagNames are the parameters that are true or false. Without a value they are true.
var flagNames = []string{"dry_run", "force", "fewer_racks", "follow", "all", "lines", "records", "deny", "discard_local", "decode"}

// checkInput refuses what a route would ignore. A misspelt or misplaced dry_run would otherwise make the change.
func (c *call) checkInput(rt route) *errcode.Error {
	var err error
	c.query, err = url.ParseQuery(c.r.URL.RawQuery)
	if err != nil {
		return errcode.New(errcode.BadArgs, fmt.Sprintf("the query cannot be read: %v", err), "encode ; as %3B and % as %25")
	}
	known := strings.Fields(rt.params)
	hint := "this route has no parameters"
	if len(known) > 0 {
		hint = "the parameters in the URL are " + strings.Join(known, ", ")
	}
	for _, name := range slices.Sorted(maps.Keys(c.query)) {
		switch values := c.query[name]; {
		case !slices.Contains(known, name):
			return errcode.New(errcode.BadArgs, fmt.Sprintf("the parameter %q is not known", errcode.Clip(name)), hint)
		case len(values) > 1 && name != "header" && name != "where":
			return errcode.New(errcode.BadArgs, fmt.Sprintf("the parameter %s is given %d times", name, len(values)), "give it once")
		case slices.Contains(flagNames, name) && !slices.Contains([]string{"", "true", "false"}, values[0]):
			return errcode.New(errcode.BadArgs, fmt.Sprintf("%s is %q", name, errcode.Clip(values[0])), "write true or false")
		}
	}
	if rt.hasBody {
		return nil
	}
	_, fault := c.body(0, errcode.New(errcode.BadArgs, "this route takes no body", hint))
	return fault
}

func (c *call) flag(name string) bool { return c.query.Has(name) && c.query.Get(name) != "false" }

// number returns a parameter that is at least least, or -1 if it is absent.
func (c *call) number(name string, least uint64) (int, *errcode.Error) {
	if !c.query.Has(name) {
		return -1, nil
	}
	n, err := strconv.ParseUint(c.query.Get(name), 10, 31)
	if err != nil || n < least {
		return -1, errcode.New(errcode.BadArgs, fmt.Sprintf("%s is %q", name, errcode.Clip(c.query.Get(name))), fmt.Sprintf("write a number from %d", least))
	}
	return int(n), nil
}

// partition returns nil if the request names none.
func (c *call) partition() (*partition.ID, *errcode.Error) {
	n, err := c.number("partition", 0)
	if n < 0 {
		return nil, err
	}
	return new(partition.ID(n)), nil
}

// key returns nil if the request has none. An empty key is a key.
func (c *call) key() []byte {
	if !c.query.Has("key") {
		return nil
	}
	return append([]byte{}, c.query.Get("key")...)
}

// body returns the body whatever its content type is, because curl -d calls everything a form.
func (c *call) body(bytesMax int, tooLarge *errcode.Error) ([]byte, *errcode.Error) {
	if c.r.ContentLength > int64(bytesMax) {
		// Closing a connection with unread input resets it, so a client that still sends may miss the answer.
		if c.r.ContentLength <= 2*int64(bytesMax) && c.r.Header.Get("Expect") == "" {
			_, _ = io.Copy(io.Discard, c.r.Body) // the answer is the same
		}
		return nil, tooLarge
	}
	data, err := io.ReadAll(io.LimitReader(c.r.Body, int64(bytesMax)+1))
	switch {
	case err != nil:
		return nil, web.Ended(c.r, errcode.Wrap(errcode.BadSize, err, "the body has not arrived completely", "send all of it within 30 seconds"))
	case len(data) > bytesMax:
		return nil, tooLarge
	}
	return data, nil
}

// decode reads a body like example into a struct.
func (c *call) decode(into any, example string) *errcode.Error {
	return c.decodeUpTo(jsonBytesMax, into, example)
}

// decodeSettings is decode for a body with settings. A large one counts towards the memory budget.
func (c *call) decodeSettings(into any, example string) *errcode.Error {
	size := settingsBytesMax
	if c.r.ContentLength >= 0 {
		size = int(min(c.r.ContentLength, settingsBytesMax))
	}
	ctx := c.r.Context()
	if size > jsonBytesMax && budget.FromContext(ctx).Wait(ctx, settingsCopies*size) != nil {
		return web.Ended(c.r, budget.ErrFull)
	}
	return c.decodeUpTo(settingsBytesMax, into, example)
}

func (c *call) decodeUpTo(bytesMax int, into any, example string) *errcode.Error {
	data, fault := c.body(bytesMax, errcode.New(errcode.TooLarge, fmt.Sprintf("the body has more than %d bytes", bytesMax), "split the request"))
	if fault != nil {
		return fault
	}
	data, _, _ = transform.Bytes(unicode.BOMOverride(transform.Nop), data) // it replaces broken UTF-16, as the JSON decoder replaces broken UTF-8
	in := json.NewDecoder(bytes.NewReader(data))
	in.DisallowUnknownFields()
	err := in.Decode(into)
	if err == nil && len(bytes.TrimSpace(data[in.InputOffset():])) > 0 {
		err = errors.New("more follows the object")
	}
	if errors.Is(err, io.EOF) {
		err = errors.New("it is empty")
	}
	if err != nil {
		return errcode.New(errcode.BadJSON,
			"the body cannot be read: "+errcode.Clean(strings.TrimPrefix(request.JSONFault(err), "json: ")), "send JSON such as "+example)
	}
	return nil
}

// settings are the members of an object as words key=value. They keep their order, in which they apply.
type settings []string

// UnmarshalJSON accepts texts, numbers, booleans, and lists of texts.
func (s *settings) UnmarshalJSON(text []byte) error {
	in := json.NewDecoder(bytes.NewReader(text))
	if first, _ := in.Token(); first != json.Delim('{') {
		return errors.New("settings is not an object")
	}
	for in.More() {
		key, err := in.Token()
		var raw json.RawMessage
		err = cmp.Or(err, in.Decode(&raw))
		if err != nil {
			return err
		}
		value := string(raw)
		var list []string
		switch raw[0] {
		case '"':
			err = json.Unmarshal(raw, &value)
		case '[':
			err = json.Unmarshal(raw, &list)
			value = strings.Join(list, ",")
		}
		if err != nil || raw[0] == '{' || raw[0] == 'n' {
			return fmt.Errorf("the setting %.64q is not a text, number, boolean or list of texts", key)
		}
		*s = append(*s, fmt.Sprint(key, "=", value))
	}
	return nil
}
