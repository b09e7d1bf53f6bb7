package command

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

const (
	fetchBytesDefault = 1 << 20
	fetchBytesMax     = 64 << 20
	fetchWaitMax      = 5 * time.Minute
	fetchItemsMax     = 1 << 14
)

// ParseFetch parses the arguments of a FETCH, which stand on its line or in a JSON payload.
func ParseFetch(cmd *line.Command) (request.Fetch, *errcode.Error) {
	f := request.Fetch{Max: fetchBytesDefault, Min: 1}
	var err *errcode.Error
	if cmd.Payload != nil {
		err = readFetchJSON(&f, cmd.Payload)
	} else {
		err = readFetchArgs(&f, cmd.Args)
	}
	switch {
	case err != nil:
		return f, err
	case len(f.Items) == 0 && !f.IsIncremental:
		err = errcode.New(errcode.BadArgs, "FETCH names no partition", "use "+line.Fetch.Usage())
	case len(f.Items) > fetchItemsMax:
		err = errTooManyItems(len(f.Items))
	case f.Max < 1 || f.Max > fetchBytesMax || f.Min < 0 || f.Min > f.Max || f.Wait < 0 || f.Wait > fetchWaitMax:
		err = errcode.New(errcode.BadArgs, "max, min or wait of FETCH is out of range", "max goes to 64MiB, min to max, wait to 5m")
	}
	return f, err
}

func errTooManyItems(n int) *errcode.Error {
	return errcode.New(errcode.LimitExceeded, fmt.Sprintf("FETCH names %d partitions", n), fmt.Sprintf("name at most %d", fetchItemsMax))
}

func readFetchArgs(f *request.Fetch, args [][]byte) *errcode.Error {
	for _, arg := range args {
		text := string(arg)
		key, value, isOption := strings.Cut(text, "=")
		if isOption {
			if err := setFetchOption(f, key, value); err != nil {
				return err
			}
			continue
		}
		addr, err := request.ReadAddress(arg, false)
		switch {
		case err != nil:
			return err
		case addr.Partition == partition.None || addr.Position.Kind == address.None:
			return errcode.New(errcode.BadAddress, fmt.Sprintf("%q names no partition or no offset", errcode.Clip(arg)), "use "+line.Fetch.Usage())
		}
		f.Items = append(f.Items, request.FetchItem{Topic: string(addr.Topic), Partition: addr.Partition, Position: addr.Position})
	}
	return nil
}

func setFetchOption(f *request.Fetch, key, value string) *errcode.Error {
	var err error
	switch key {
	case "max":
		f.Max, err = sizeOption(value)
	case "min":
		f.Min, err = sizeOption(value)
	case "wait":
		f.Wait, err = address.ParseDuration(value)
	default:
		err = errors.New("unknown")
	}
	if err != nil {
		return errcode.New(errcode.BadArgs, fmt.Sprintf("%q is not an option of FETCH", errcode.Clip(key+"="+value)), "use "+line.Fetch.Usage())
	}
	return nil
}

// sizeOption parses a number of bytes, or a size with a unit.
func sizeOption(value string) (int64, error) {
	if n, err := strconv.ParseUint(value, 10, 63); err == nil { // digits only
		return int64(n), nil
	}
	return address.ParseBytes(value)
}

// fetchJSON holds the arguments of a FETCH in JSON. The epoch of a partition is ignored, because only replicas need it.
type fetchJSON struct {
	Max        *int64          `json:"max"`
	Min        *int64          `json:"min"`
	Wait       json.RawMessage `json:"wait"` // "500ms", or a number of milliseconds
	Session    string          `json:"session"`
	Partitions []fetchItemJSON `json:"partitions"`
	Forget     []fetchItemJSON `json:"forget"`
}

type fetchItemJSON struct {
	Topic     string       `json:"topic"`
	TopicID   string       `json:"topic_id"`
	Partition partition.ID `json:"partition"`
	Offset    int64        `json:"offset"`

	TruncationEpoch *record.Epoch `json:"truncation_epoch"`
}

func fetchItems(all []fetchItemJSON) (items []request.FetchItem) {
	items = slices.Grow(items, len(all))
	for _, p := range all {
		items = append(items, request.FetchItem{
			Topic: p.Topic, TopicID: p.TopicID, Partition: p.Partition, Position: address.Position{Kind: address.Offset, N: p.Offset},
			TruncationEpoch: p.TruncationEpoch,
		})
	}
	return items
}

func readFetchJSON(f *request.Fetch, text []byte) *errcode.Error {
	// Each partition has a brace, so a request with too many partitions is refused before it is decoded.
	if n := bytes.Count(text, []byte("{")) - 1; n > fetchItemsMax {
		return errTooManyItems(n)
	}
	var ask fetchJSON
	if err := json.Unmarshal(text, &ask); err != nil {
		return errcode.New(errcode.BadJSON, "FETCH's JSON cannot be read: "+request.JSONFault(err),
			`send {"partitions":[{"topic":"orders","partition":0,"offset":0}]}`)
	}
	if ask.Max != nil {
		f.Max = *ask.Max
	}
	if ask.Min != nil {
		f.Min = *ask.Min
	}
	if err := readFetchWait(f, ask.Wait); err != nil {
		return errcode.New(errcode.BadJSON, "wait of FETCH is not a time", `send "500ms", or a number of milliseconds`)
	}
	f.OpensSession = ask.Session == "open"
	f.IsIncremental = ask.Session == "continue"
	if !f.IsIncremental && (len(ask.Forget) > 0 || ask.Session != "" && !f.OpensSession) {
		return errcode.New(errcode.BadJSON, "session or forget of FETCH is wrong", `send "session":"open", or "session":"continue" with an optional forget`)
	}
	f.Items = fetchItems(ask.Partitions)
	f.Forgotten = fetchItems(ask.Forget)
	return nil
}

// readFetchWait parses a duration with a unit, or a number of milliseconds. It clamps extreme numbers, so that they do not
// overflow and are refused as out of range.
func readFetchWait(f *request.Fetch, text json.RawMessage) error {
	if len(text) == 0 {
		return nil
	}
	var ms int64
	if json.Unmarshal(text, &ms) == nil {
		f.Wait = time.Duration(max(-1, min(ms, int64(2*fetchWaitMax/time.Millisecond)))) * time.Millisecond
		return nil
	}
	var span string
	if err := json.Unmarshal(text, &span); err != nil {
		return err
	}
	wait, err := address.ParseDuration(span)
	f.Wait = wait
	return err
}
