package natsbucket

import (
	"fmt"
	"regexp"

	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// NATS libraries refuse to read buckets and keys with other names.
var (
	bucketPattern = regexp.MustCompile(`^[-\w]+$`)
	keyPattern    = regexp.MustCompile(`^[-/=\w]+(\.[-/=\w]+)*$`)
)

// Change puts or deletes a key. It is an ordinary publish, as in NATS libraries, so it has the same permissions and limits.
type Change struct {
	Bucket, Key string
	Value       []byte
	IsDelete    bool
	TTL         string // after which the new revision expires, as in the header Nats-TTL; empty: none
	// Expected is the newest revision that the key must have, or 0 if it must have no history. nil accepts any revision.
	Expected *uint64
}

// Receipt describes a stored Change.
type Receipt struct {
	Key       string `json:"key"`
	Revision  uint64 `json:"revision"`
	Operation string `json:"operation"`
}

// Subject checks the names, and returns the subject to publish to.
func (c Change) Subject() (string, *errcode.Error) {
	prefix := SubjectPrefix(Keys(c.Bucket))
	keyBytesMax := address.TopicBytesMax - len(prefix)
	switch {
	case !bucketPattern.MatchString(c.Bucket) || keyBytesMax < 1:
		return "", Unknown(Keys(c.Bucket))
	case !keyPattern.MatchString(c.Key) || len(c.Key) > keyBytesMax:
		return "", errcode.New(errcode.BadName, fmt.Sprintf("%.64q is not a valid key", c.Key),
			fmt.Sprintf("use 1 to %d of A-Z a-z 0-9 - _ / = and single dots between them", keyBytesMax))
	}
	return prefix + c.Key, nil
}

// Headers returns the names and values of the headers. The expected stream keeps the message out of any other topic.
func (c Change) Headers() [][2]string {
	all := [][2]string{{"Nats-Expected-Stream", Keys(c.Bucket).Topic}}
	if c.Expected != nil {
		all = append(all, [2]string{"Nats-Expected-Last-Subject-Sequence", fmt.Sprint(*c.Expected)})
	}
	if c.TTL != "" {
		all = append(all, [2]string{jetstream.TTLHeader, c.TTL})
	}
	if c.IsDelete {
		all = append(all, [2]string{"KV-Operation", "DEL"})
	}
	return all
}

// Receipt returns the result of a change that was stored at an offset.
func (c Change) Receipt(at record.Offset) Receipt {
	r := Receipt{c.Key, jetstream.Sequence(0, at), answer.OperationPut}
	if c.IsDelete {
		r.Operation = answer.OperationDelete
	}
	return r
}

// Kept returns the error for a change to a bucket whose topic is a kept copy.
func Kept(b answer.Bucket) *errcode.Error {
	return errcode.New(errcode.TopicMirrored, fmt.Sprintf("bucket %.64q was deleted or lost in a failover, and a mirror keeps a read-only copy", b.Name),
		"create the bucket again in the primary cluster, or delete the copy with trunkline topic rm "+errcode.Quote(b.Topic))
}

// Unknown returns the error for a bucket that does not exist.
func Unknown(b answer.Bucket) *errcode.Error {
	return errcode.New(errcode.UnknownTopic, fmt.Sprintf("there is no bucket %.64q with %s", b.Name, b.Kind), "BUCKET LIST shows the buckets and their kinds")
}
