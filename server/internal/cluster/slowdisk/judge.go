package slowdisk

import (
	"slices"
	"time"
)

const (
	// probeEvery is the time between two probes of a disk.
	probeEvery = 500 * time.Millisecond
	// window is the number of samples on which a decision rests.
	window = 12
	// weightMax limits the samples for which one long probe counts, so that a single stall never decides.
	weightMax = window / 3

	// A disk is much slower than another one if it needs slowFactor times as long, and at least slowMargin longer.
	slowFactor = 4
	slowMargin = 10 * time.Millisecond

	// A disk counts as slow until it has been fast for probationMin. That time doubles up to probationMax with each
	// relapse, until the disk has been trusted for forgetAfter.
	probationMin = 30 * time.Second
	probationMax = 32 * time.Minute
	forgetAfter  = time.Hour
)

// speed summarises the last probes of a disk. Brokers exchange it as JSON.
type speed struct {
	Low    time.Duration `json:"low"` // at most one sample is below it
	Median time.Duration `json:"median"`
	High   time.Duration `json:"high"`           // at most two samples are above it
	IsSlow bool          `json:"slow,omitempty"` // the verdict of its own broker
}

func isMuchSlower(a, b time.Duration) bool { return a >= slowFactor*b && a-b >= slowMargin }

// isClearlySlower compares the good samples of one disk with the bad samples of another one. Equal disks that are busy
// have good and bad samples at random, so that their medians often differ.
func (s speed) isClearlySlower(other speed) bool { return isMuchSlower(s.Low, other.High) }

// judge decides whether the disk of one broker is slow. It has no clock and does no I/O.
type judge struct {
	samples []time.Duration // the newest is last

	isSlow    bool
	reference time.Duration // the median of the other disks at the last comparison
	probation time.Duration
	lastSlow  time.Time // when the disk was last much slower than the others
	trusted   time.Time // when it last ceased to count as slow
}

// add notes the duration of a probe. A long probe also counts for the probes that it has delayed.
func (j *judge) add(took time.Duration) {
	for range min(1+int(took/probeEvery), weightMax) {
		j.samples = append(j.samples, took)
	}
	j.samples = slices.Delete(j.samples, 0, max(0, len(j.samples)-window))
}

// forget drops the samples, because the probes pause or fail.
func (j *judge) forget() { j.samples = nil }

// speed returns nil while there are too few samples.
func (j *judge) speed() *speed {
	if len(j.samples) < window {
		return nil
	}
	sorted := slices.Sorted(slices.Values(j.samples))
	return &speed{Low: sorted[1], Median: sorted[window/2], High: sorted[window-3], IsSlow: j.isSlow}
}

// compare updates the verdict with the known speeds of other disks. brokers is the size of the cluster.
//
// A disk becomes slow only if more than half of all brokers have a clearly faster disk that does not count as slow.
// So fewer than half of the disks count as slow at any time.
func (j *judge) compare(now time.Time, others []speed, brokers int) {
	own := j.speed()
	if own == nil {
		return
	}
	var medians []time.Duration
	faster := 0
	hasWorse := false
	for _, other := range others {
		medians = append(medians, other.Median)
		hasWorse = hasWorse || !other.IsSlow && other.isClearlySlower(*own)
		if !other.IsSlow && own.isClearlySlower(other) {
			faster++
		}
	}
	if len(medians) > 0 {
		slices.Sort(medians)
		j.reference = medians[(len(medians)-1)/2]
	}
	switch {
	case !j.isSlow && 2*faster > brokers:
		j.beginProbation(now)
	case !j.isSlow:
	case hasWorse: // the worse disk can step aside only after this disk has returned
		j.trust(now)
	case isMuchSlower(own.Median, j.reference):
		j.lastSlow = now
	case now.Sub(j.lastSlow) >= j.probation:
		j.trust(now)
	}
}

func (j *judge) trust(now time.Time) {
	j.isSlow = false
	j.trusted = now
}

func (j *judge) beginProbation(now time.Time) {
	if now.Sub(j.trusted) > forgetAfter {
		j.probation = probationMin
	} else {
		j.probation = min(2*j.probation, probationMax)
	}
	j.isSlow = true
	j.lastSlow = now
}
