package jetstream

// Message is a message on a subject of JetStream's API: a request, or the acknowledgement of a record.
type Message struct {
	Subject  []byte
	Reply    []byte // subject for the answer; empty: none is expected
	Payload  []byte
	User     string // of the client, for another broker; empty: there are no users
	Address  string // of the client, for the audit log of another broker; may be empty
	Identity string // likewise; it is sent only with Address
}
