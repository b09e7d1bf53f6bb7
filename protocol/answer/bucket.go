package answer

import "time"

// The kinds of bucket.
const (
	BucketKeys  = "keys"
	BucketFiles = "files"
)

// Buckets is the answer to BUCKET LIST.
type Buckets struct {
	Buckets []Bucket `json:"buckets"`
}

// Bucket is a key-value bucket or an object store of NATS clients. One of each kind can have the same name.
type Bucket struct {
	Name    string `json:"name"`
	Kind    string `json:"kind"`
	Topic   string `json:"topic"`
	History int64  `json:"history,omitempty"` // revisions that are kept of each key
}

// The operations of an Entry.
const (
	OperationPut    = "put"
	OperationDelete = "delete"
	OperationPurge  = "purge"
	OperationExpire = "expire"
)

// Entry is one revision of a key.
type Entry struct {
	Key       string    `json:"key"`
	Revision  uint64    `json:"revision"`
	Time      time.Time `json:"time"`
	Operation string    `json:"operation"`
	Bytes     int       `json:"bytes"`                  // of the whole value
	Text      *string   `json:"value,omitempty"`        // the value if it is UTF-8
	Binary    []byte    `json:"value_base64,omitempty"` // any other value
	Truncated bool      `json:"truncated,omitempty"`    // only the beginning of the value is included
	TTL       string    `json:"ttl,omitempty"`          // the header Nats-TTL, after which this revision expires
}

// Value returns Text or Binary.
func (e Entry) Value() []byte {
	if e.Text != nil {
		return []byte(*e.Text)
	}
	return e.Binary
}

// Entries is the answer to BUCKET KEYS and BUCKET HISTORY.
type Entries struct {
	Entries []Entry `json:"entries"`
	Next    string  `json:"next,omitempty"` // the value of after that continues; empty: the list is complete
}

// File is an object in a bucket.
type File struct {
	Name        string    `json:"name"`
	Description string    `json:"description,omitempty"`
	Bytes       int64     `json:"bytes"`
	Time        time.Time `json:"time"`
	Digest      string    `json:"digest,omitempty"` // as the client has stored it
	ID          string    `json:"id,omitempty"`     // of the content; each put has another
	Link        string    `json:"link,omitempty"`   // BUCKET/NAME, or BUCKET/, if the object only refers to that
	Error       string    `json:"error,omitempty"`  // why the description cannot be read
}

// Files is the answer to BUCKET FILES.
type Files struct {
	Files []File `json:"files"`
	Next  string `json:"next,omitempty"` // as in Entries
}

// FilePart is the answer to BUCKET READ.
type FilePart struct {
	File File   `json:"file"`
	Data []byte `json:"data_base64,omitempty"` // empty: nothing follows
	Next int64  `json:"next"`                  // the value of from that continues
}
