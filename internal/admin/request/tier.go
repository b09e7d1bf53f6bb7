package request

import (
	"fmt"

	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// ListTiered asks for the topics in the bucket of tiered storage.
type ListTiered struct {
	Returns[answer.TieredTopics]
}

// Attach serves a topic from that bucket.
type Attach struct {
	Returns[answer.TieredTopic]
	Source       string // a name or a tier id
	As           string // its name in this cluster; empty: the same
	TakesOver    bool   // this cluster becomes its owner; otherwise it only reads
	DiscardLocal bool   // a takeover may replace local logs that differ from the bucket
	Force        bool   // a takeover may give up the records that the owner has not uploaded
	DryRun       bool   // a takeover only reports its effects
}

// Release ends the writes to a tiered topic and uploads all its records, so that another cluster can take it over.
type Release struct {
	Returns[answer.TieredTopic]
	Topic string
}

// ParseAttach parses the options of TIER ATTACH or TIER TAKEOVER. Each is written as key=value.
func ParseAttach(source string, takesOver bool, options []string) (Attach, *errcode.Error) {
	r := Attach{Source: source, TakesOver: takesOver}
	for _, text := range options {
		key, value, err := cutSetting(text)
		switch {
		case err != nil:
		case key == "as":
			r.As = value
			if bad := address.ValidTopic(value); bad != nil {
				err = errcode.From(bad, errcode.BadName)
			}
		case key == "discard_local" && takesOver:
			r.DiscardLocal, err = parseFlag(key, value)
		case key == "force" && takesOver:
			r.Force, err = parseFlag(key, value)
		case key == "dry_run" && takesOver:
			r.DryRun, err = parseFlag(key, value)
		default:
			err = errcode.New(errcode.BadArgs, fmt.Sprintf("option %q is unknown", errcode.Clip(key)),
				"there is as=<name>, and for a takeover force=true, discard_local=true and dry_run=true")
		}
		if err != nil {
			return r, err
		}
	}
	return r, nil
}

func (r *Attach) words() []string {
	words := []string{"TIER", "ATTACH", r.Source}
	if r.TakesOver {
		words[1] = "TAKEOVER"
	}
	words = appendIf(words, r.As != "", "as="+r.As)
	words = appendIf(words, r.Force, "force=true")
	words = appendIf(words, r.DryRun, "dry_run=true")
	return appendIf(words, r.DiscardLocal, "discard_local=true")
}
