package roster

// LearnOfSecondPartition does what the announcement of partition 1 does.
func (r *Roster) LearnOfSecondPartition() { r.slots.widen(1) }

// Supersede makes the readers those of another term.
func (r *Readers) Supersede() { r.replies[0].Term++ }

// SeeUncleanElection makes the sender one that has seen an unclean election, unlike the coordinator.
func (r *Readers) SeeUncleanElection() { r.first.Trim.Unclean++ }
