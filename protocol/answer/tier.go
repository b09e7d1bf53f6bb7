package answer

// TieredTopics lists the topics in the bucket of tiered storage, by name.
type TieredTopics struct {
	URL    string        `json:"url"`
	Topics []TieredTopic `json:"topics"`
}

// TieredTopic describes the uploaded records of a topic.
type TieredTopic struct {
	Name       string `json:"name"` // at its owner
	ID         string `json:"id"`   // the tier id
	Partitions int32  `json:"partitions"`
	Offsets    int64  `json:"offsets"` // counts records and transaction markers
	Bytes      int64  `json:"bytes"`
	Written    string `json:"written,omitempty"` // about when the newest record was written, in RFC 3339
	State      string `json:"state"`
	Topic      string `json:"topic,omitempty"`    // its name in this cluster
	Error      string `json:"error,omitempty"`    // why the description is incomplete
	Released   bool   `json:"released,omitempty"` // the owner has uploaded all records, and accepts no more
	CopyOf     string `json:"copy_of,omitempty"`  // the tier id of the topic from whose backup it was restored
	Warning    string `json:"warning,omitempty"`  // what a takeover loses or changes, with one line for each effect
}

// The states of a TieredTopic in this cluster.
const (
	TierOwned    = "owned"
	TierAttached = "attached" // it is read-only
	TierFrozen   = "frozen"   // the cluster has owned it, and needs a takeover to upload again
	TierDetached = "detached" // it is not served
)
