package filelog

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/retention"
)

// Clock is the time source of a store.
type Clock = retention.Source

// clockEvery is the interval between two saves of the retention clock. After a crash the clock is late by up to this
// time, until it catches up with the time of day.
const clockEvery = time.Minute

// retentionClock measures the age of segments in milliseconds. It continues after a restart.
type retentionClock struct {
	clock Clock
	// era identifies this clock. If the clock's file is lost, a clock with a new era starts, and times of the old one
	// are invalid.
	era   uint32           // immutable after load
	hands *retention.Clock // made by load
}

// now advances the clock and returns its time.
func (c *retentionClock) now() int64 { return c.hands.Now() }

// load continues the previous process's clock. If its file cannot be read, a new era starts at the current time of day.
func (c *retentionClock) load(d disk, generation uint32) error {
	c.hands = retention.New(c.clock)
	text, err := d.readSmall(d.retentionClock())
	if err != nil || !c.parse(text) {
		c.era = generation
		c.hands.Begin()
	}
	return ignoreMissing(err)
}

func (c *retentionClock) parse(text []byte) bool {
	body, err := checkSum(text)
	if err != nil {
		return false
	}
	var numbers []int64
	for _, field := range strings.Fields(string(body)) {
		n, err := strconv.ParseInt(field, 10, 64)
		if err != nil || n < 0 {
			return false
		}
		numbers = append(numbers, n)
	}
	if len(numbers) != 4 || numbers[0] != 1 || numbers[1] > 1<<31 {
		return false
	}
	c.era = uint32(numbers[1])
	c.hands.Resume(retention.Hands{Time: time.Duration(numbers[2]) * time.Millisecond, Apart: time.Duration(numbers[3]) * time.Millisecond})
	return true
}

// save writes the line "1 <era> <time> <apart>" and a checksum. Both durations are in milliseconds; see
// retention.Hands.
func (c *retentionClock) save(d disk) error {
	h := c.hands.Hands()
	text := fmt.Appendf(nil, "1 %d %d %d\n", c.era, h.Time.Milliseconds(), h.Apart.Milliseconds())
	return d.writeDurably(d.retentionClock(), withSum(text))
}
