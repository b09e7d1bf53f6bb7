// Package natsbucket reads and builds the records in which NATS clients keep keys and objects. It does no I/O of its own.
package natsbucket

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// Keys returns the key-value bucket with a name.
func Keys(name string) answer.Bucket {
	return answer.Bucket{Name: name, Kind: answer.BucketKeys, Topic: "KV_" + name}
}

// Files returns the object store with a name.
func Files(name string) answer.Bucket {
	return answer.Bucket{Name: name, Kind: answer.BucketFiles, Topic: "OBJ_" + name}
}

// Of returns the bucket that a topic with these recorded subjects is.
func Of(topic, subjects string) (_ answer.Bucket, ok bool) {
	if name, isKeys := strings.CutPrefix(topic, "KV_"); isKeys {
		return Keys(name), strings.Contains(subjects, SubjectPrefix(Keys(name)))
	}
	name, isFiles := strings.CutPrefix(topic, "OBJ_")
	return Files(name), isFiles && strings.Contains(subjects, SubjectPrefix(Files(name)))
}

// SubjectPrefix returns the beginning of the subjects of a bucket's keys, or of the descriptions of its files.
func SubjectPrefix(b answer.Bucket) string {
	if b.Kind == answer.BucketKeys {
		return "$KV." + b.Name + "."
	}
	return "$O." + b.Name + ".M."
}

// Subjects returns those that a key, or the description of a file, can have. Not all clients pad the name of a file.
func Subjects(b answer.Bucket, name string) []string {
	if b.Kind == answer.BucketKeys {
		return []string{SubjectPrefix(b) + name}
	}
	padded := SubjectPrefix(b) + base64.URLEncoding.EncodeToString([]byte(name))
	if short := strings.TrimRight(padded, "="); short != padded {
		return []string{padded, short}
	}
	return []string{padded}
}

// NameOf is the reverse of Subjects. It returns "" for the subject of no file.
func NameOf(b answer.Bucket, subject string) string {
	name := strings.TrimPrefix(subject, SubjectPrefix(b))
	if b.Kind == answer.BucketKeys {
		return name
	}
	decoded, err := base64.RawURLEncoding.DecodeString(strings.TrimRight(name, "="))
	if err != nil {
		return ""
	}
	return string(decoded)
}

// ContentSubject returns the subject of the chunks of a file.
func ContentSubject(b answer.Bucket, f answer.File) string { return "$O." + b.Name + ".C." + f.ID }

var removals = map[string]string{
	"KV-Operation:DEL":          answer.OperationDelete,
	"KV-Operation:PURGE":        answer.OperationPurge,
	"Nats-Marker-Reason:Remove": answer.OperationDelete,
	"Nats-Marker-Reason:Purge":  answer.OperationPurge,
	"Nats-Marker-Reason:MaxAge": answer.OperationExpire,
}

// Operation returns what a record does to its key.
func Operation(r *record.Record) string {
	for _, h := range r.Headers {
		if removal, ok := removals[string(h.Key)+":"+string(h.Value)]; ok {
			return removal
		}
	}
	return answer.OperationPut
}

// EntryOf returns a revision with a copy of at most bytesMax of its value.
func EntryOf(key string, at record.Offset, r *record.Record, bytesMax int) answer.Entry {
	e := answer.Entry{Key: key, Revision: jetstream.Sequence(0, at), Time: timeOf(r), Operation: Operation(r), Bytes: len(r.Value)}
	e.Truncated = e.Bytes > bytesMax
	if i := slices.IndexFunc(r.Headers, func(h record.Header) bool { return string(h.Key) == jetstream.TTLHeader }); i >= 0 {
		e.TTL = errcode.Clip(string(r.Headers[i].Value))
	}
	shown := r.Value[:min(e.Bytes, bytesMax)]
	if utf8.Valid(r.Value) {
		e.Text = new(strings.ToValidUTF8(string(shown), "")) // without a character that was cut
	} else {
		e.Binary = bytes.Clone(shown)
	}
	return e
}

// timeOf returns the zero time for a client's timestamp that JSON cannot express.
func timeOf(r *record.Record) time.Time {
	at := time.UnixMilli(r.Timestamp).UTC()
	if r.Timestamp < 0 || at.Year() > 9999 {
		return time.Time{}
	}
	return at
}

// description is the JSON with which clients describe an object.
type description struct {
	Description string `json:"description"`
	ID          string `json:"nuid"`
	Size        int64  `json:"size"`
	Digest      string `json:"digest"`
	Deleted     bool   `json:"deleted"`
	Options     struct {
		Link struct{ Bucket, Name string } `json:"link"`
	} `json:"options"`
}

// FileOf reads the description of a file. It returns false for a deleted one.
func FileOf(name string, r *record.Record) (_ answer.File, exists bool) {
	f := answer.File{Name: name, Time: timeOf(r)}
	var d description
	if json.Unmarshal(r.Value, &d) != nil || d.Size < 0 {
		f.Error = "its description is not that of an object"
		return f, Operation(r) == answer.OperationPut
	}
	f.Description = d.Description
	f.Bytes = d.Size
	f.Digest = d.Digest
	f.ID = d.ID
	if to := d.Options.Link; to.Bucket != "" {
		f.Link = to.Bucket + "/" + to.Name
	}
	return f, !d.Deleted
}
