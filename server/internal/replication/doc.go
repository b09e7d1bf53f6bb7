// Package replication keeps the copies of partitions equal. Package replica has the rules, and package commitlog writes
// the log. This package does the rest: it follows the assignments in the metadata store, opens and checks the logs of
// this broker, fetches records from leaders, answers followers, elects leaders, and repairs damage.
//
// It leaves partitions with a single replica alone until they move, or their topic asks for more.
//
// # Replication
//
// server/internal/replica has the rules, commitlog.Replica applies them to the log and to publishers, and replication
// does the rest. Followers use a second connection of package peer, with one pending request per partition
// (follower.go). The leader keeps it until there are records, and sends them from memory between its write
// and its sync, so that all disks sync at the same time (leader.go). The next request is the acknowledgement. Followers
// copy the leader's segment boundaries and log start. For the gaps of an adopted log the leader sends empty batches
// (record.Gap), so a gap in a copy is always damage.
//
// # A trim is replicated
//
// The leader trims first, which frees a full disk, and answers when the requests of all in-sync followers show the new
// start (start.go). Others need that start to join.
//
// # A disk fails beside the appends
//
// datadir.Writes watches the other writes of each partition, and those of the data directory. If one fails or hangs,
// the leader hands over to a replica without such trouble (disk.go). Readers wait only briefly for the
// writer (commitlog/disk.go), and users take effect before they are marked on disk. A slow append triggers a write to
// the data directory, which shows whether the whole disk hangs. A follower on such a disk leaves the in-sync set.
// A disk that is only slow is judged by package cluster/slowdisk, whose survey each tick applies (slowdisk.go).
//
// # Replicas are cleaned
//
// Each replica cleans its own log with logdir.Log.Replace, so their files differ. It removes tombstones only below the
// offset to which all replicas have cleaned, in sync or not; it asks them for that (cleaned.go). With
// batches from a cleaned log, the leader sends how far that is cleaned. A follower fetches its log again if it could
// keep a key whose tombstone is gone, or if an unclean election takes the records that replaced its older ones
// (commitlog/progress.go). A repair of a cleaned segment writes a new file.
//
// # A leader changes
//
// The controller replaces dead leaders (election.go); a living one hands over (handover.go). Every broker
// watches the assignments and changes the route of its commitlog.Partition, which stays the same object. Forwarded
// write groups carry the leader epoch. A former leader returns them, and their sender repeats them in order
// (commitlog/dispatch.go). A broker without a lease or a watch also polls the others for assignments (gossip.go).
//
// # Replicas move
//
// server/internal/placement chooses all brokers. balance.Balancer gives it a snapshot of the cluster, at the controller
// or for a command, and stores the result as the target of each assignment (cluster/balance/balance.go). The leader
// adds replicas, hands over, and removes the others in a new epoch (move.go, with the rules in
// server/internal/replica/move.go). A removed replica deletes its log, and cannot be added again before it has stored
// that. A partition that has had several replicas stays with replication. Draining and removal are keys beside that of
// the broker (catalog/roster.go).
//
// # A broker's process dies
//
// peer.Link reports a broken connection whose successor is refused. Each broker then applies the controller's rule to
// the partitions that it would lead (early.go). The assignment stores the time, which limits such changes
// to one per session timeout. A broker that is presumed dead may run and have a lease. It cannot commit without its successor, but could
// give an old answer. So reads of the newest state, refusals that depend on the end of the log, and reads of a group's
// positions wait for a round to the followers or the metadata store (confirm.go).
//
// # A broker is silent
//
// Each broker polls its connections for received bytes (silence.go), and replica.Silence decides which brokers it
// suspects. They are treated like dead processes, except that the next leader must have enough responsive replicas to
// commit records. A replaced leader that stays cut off from its successor cannot fetch, so it cannot be elected again.
//
// # An idle partition rests
//
// It gets no ticks until its state machine gets an event, a connection ends, or its leader trims or fails a write. A poll
// finds rolls, failed logs and due handovers (tick.go). Checkpoints and the controller's reviews run only after a change.
// Reviews and moves visit only the partitions that it concerns (partset.go).
//
// # Many partitions change at once
//
// A failover or a start is complete when the metadata store has a change for each partition, so waiting partitions must
// leave it the CPU. Ticks and retries become rarer (tick.go, follower.go), and logs are opened only as fast as proposals
// are written (proposals.go). An interrupted watch resumes without reading all assignments (watch.go). Leaderships return to
// their preferred replicas in portions (preferred.go).
//
// # A replica starts
//
// open.go renews the ISR entry, or withdraws it if the log is missing, was cut by more than a crash
// explains, or ends below the offset in replication-offset-checkpoint. Without the file clean-stop, logs that are not
// synced by batch withdraw too. The others are then compared with other replicas before they lead. Both files are in
// the data directory. The metadata store has a new epoch first; the log stores it before the epoch's first record.
//
// # Lock order
//
//   - Manager.changing → part.assigning or commitlog.Partition.writeMu, and then the order of package commitlog
//   - Manager.mu → assignments.mu or partSet.mu
//
// # Terms
//
//   - withdraw: make one's own ISR entry invalid, because the log may have lost records
//   - target: the replicas that a partition has when its pending move has ended
//
// # Unknown outcomes
//
// A change of an assignment with an unknown outcome is repeated until it succeeds or its condition fails. Reading it
// back was rejected, because the first attempt can arrive after the read.
package replication
