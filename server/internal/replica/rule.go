package replica

// rule is a set of rules of the protocol. Tests break single rules to show that random tests notice it.
type rule uint32

const (
	ruleCaughtUp        rule = 1 << iota // a follower joins the in-sync set only after it has reached the start of the epoch
	ruleTruncateByEpoch                  // a follower truncates where epochs differ, and not to its high watermark
	ruleCheckEpoch                       // the leader compares epochs on every fetch
	ruleSkipDiverged                     // the offset of a follower that has diverged does not count
	ruleSyncedLeader                     // the leader counts only its synced records
	ruleSyncedFollower                   // a follower fetches only after it has synced
	ruleWithdrawn                        // a log that has lost records does not inherit its in-sync entry
	ruleNewEpoch                         // a broker leads only in an epoch that began after its registration
	ruleMinInSync                        // the high watermark moves only if enough replicas are in sync
	ruleJoining                          // a replica that may be in the in-sync set already holds back the high watermark
	ruleLeaving                          // a replica that may still be in the in-sync set holds it back, too
	ruleKeepMinimum                      // the in-sync set does not shrink below the minimum
	ruleLatestRead                       // the first assignment after a start is the latest
	ruleWait                             // the high watermark waits for a follower that can join with its next fetch
	ruleRemoved                          // a replica that was removed does not fetch
	ruleJoiningRival                     // a replica that may be in the in-sync set already must confirm reads
)

// follows reports whether the replica follows a rule. Only tests break one.
func (r *Replica) follows(one rule) bool { return r.broken&one == 0 }
