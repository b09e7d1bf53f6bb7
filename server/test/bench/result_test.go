package bench

import "slices"

// result has the readings of a row.
type result struct {
	row
	peerCold     bool // Kafka's warm-up ended before its compiler had finished
	ours, theirs readings
	unsynced     readings // of Trunkline with sync=never
	syncedPeer   readings // of the peer with fsync
	other        readings // of the flag -other
	bare         readings // of the bare server in its fastest mode
	bareMode     syncMode
	diskLimits   []float64 // by round; see measureDisk
}

func (r row) result(m measurement) result {
	byName := m.Readings
	measured := result{row: r, peerCold: m.PeerCold, ours: byName[thisName], theirs: byName[r.peer()], other: byName[otherName],
		unsynced: byName[unsyncedName], syncedPeer: byName[syncedPeerName], diskLimits: m.DiskLimits}
	measured.chooseBareMode(byName)
	return measured
}

// readings are those of one system, by round.
type readings []reading

func (all readings) median(field func(reading) float64) float64 {
	var values []float64
	for _, s := range all {
		values = append(values, field(s))
	}
	return median(values)
}

func (all readings) rate() float64   { return all.median(func(s reading) float64 { return s.rate }) }
func (all readings) cpu() float64    { return all.median(func(s reading) float64 { return s.server }) }
func (all readings) memory() float64 { return all.median(func(s reading) float64 { return s.mib }) }

// percentile covers the latencies of all rounds.
func (all readings) percentile(percent float64) float64 {
	var latencies []float64
	for _, s := range all {
		latencies = append(latencies, s.latencies...)
	}
	return percentile(latencies, percent)
}

// typicalTail is the median of the rounds' p99, which one stall cannot decide.
func (all readings) typicalTail() float64 {
	return all.median(func(s reading) float64 { return percentile(s.latencies, 99) })
}

// diskPerCopy returns the bytes on the disk for each byte of a value on one server, or 0 if they are unknown. It covers
// all rounds, because a server may write in one round what it uses in the next.
func (r row) diskPerCopy(all readings) float64 {
	var written, values float64
	for _, s := range all {
		written += s.diskWritten
		values += float64(s.records * s.valueBytes * r.servers)
	}
	if values == 0 {
		return 0
	}
	return written / values
}

// latency returns the time in ms that the row compares.
func (r row) latency(all readings) float64 {
	if r.kind == byTail {
		return all.percentile(99)
	}
	return all.median(func(s reading) float64 { return median(s.latencies) })
}

// speed is higher for the faster system.
func (r row) speed(all readings) float64 {
	if r.kind == byRate {
		return all.rate()
	}
	return 1 / r.latency(all)
}

func (r result) ratio() float64 { return r.speed(r.ours) / r.speed(r.theirs) }

func (r result) bareShare() float64 { return r.ours.rate() / r.bare.rate() }

// chooseBareMode keeps the readings of the mode with the highest median rate, if the bare server has run.
func (r *result) chooseBareMode(byName map[string]readings) {
	for _, mode := range syncModes {
		all := byName[mode.contenderName()]
		if len(all) > 0 && (len(r.bare) == 0 || all.rate() > r.bare.rate()) {
			r.bare = all
			r.bareMode = mode
		}
	}
}

// besideOtherBuild returns results in which the other build takes the place of the peer.
func besideOtherBuild(results []result) []result {
	results = slices.DeleteFunc(slices.Clone(results), func(r result) bool { return len(r.other) == 0 })
	for i := range results {
		r := &results[i]
		r.theirs = r.other
		r.peerCold = false
		r.unsynced = nil
		r.syncedPeer = nil
	}
	return results
}
