package taskset

// stackBytes is enough for a request that reaches a partition.
const stackBytes = 12 << 10

// GrowStack enlarges the stack of a new goroutine in one step. Otherwise the runtime would copy it several times while it is
// deep, which can take a tenth of a short request's time.
//
//go:noinline
func GrowStack() {
	var frame [stackBytes]byte
	keep(frame[:])
}

//go:noinline
func keep([]byte) {}
