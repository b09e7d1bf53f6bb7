package tier

import (
	"cmp"
	"container/list"
	"context"
	"errors"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/budget"
	"github.com/trunkline-mq/trunkline/server/internal/log/subjectlist"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier/manifest"
	"github.com/trunkline-mq/trunkline/server/internal/taskset"
)

const (
	// readWait is how long after the start of a download readers wait for it. Later ones fail at once, so a bucket that
	// hangs does not hold up each request. It is below the time that other brokers wait for a read.
	readWait = 8 * time.Second
	// failureTime is how long readers get the error of a download, before they start another one.
	failureTime = time.Second
	// wantedTime is how long an unused block waits for its reader, and idleTime how long it stays at all.
	wantedTime = 5 * time.Second
	idleTime   = 30 * time.Second
	// indexIdleTime is longer, because each search for a rare subject needs all indexes.
	indexIdleTime = time.Hour
)

// pieceKey names a block, a trailer or an index.
type pieceKey struct {
	object      string        // its name, whose random part distinguishes partitions
	base        record.Offset // of an index
	block       int           // or one of the constants below
	isInherited bool          // see manifest.Manifest.Inherited
}

// The pieces that are no blocks.
const (
	trailerBlock = -1 - iota
	indexBlock
	plainIndexBlock // the index while the topic records no subjects
)

// piece is a block, a trailer or an index. Its content is immutable, so readers can use it after it has left the cache.
// Only a block must be held for that.
type piece struct {
	key   pieceKey
	begun time.Time
	ahead int64         // how many bytes to download when a reader reaches its end
	done  chan struct{} // closed when the next four are set

	batches []byte
	trailer *manifest.Trailer
	index   subjectlist.Packed
	err     error

	// Guarded by cache.mu.
	bytes   int64
	holders int // the cache, and the readers of a block
	used    time.Time
	queue   *queue // nil: it is being downloaded, or has left the cache
	element *list.Element
}

func (p *piece) isDone() bool {
	select {
	case <-p.done:
		return true
	default:
		return false
	}
}

// isPending reports whether await would wait.
func (p *piece) isPending() bool { return !p.isDone() && time.Since(p.begun) < readWait }

var errSlow = errors.New("object storage is slow or does not answer")

// await returns the result of the download.
func (p *piece) await(ctx context.Context) error {
	if p.isDone() {
		return p.err
	}
	select {
	case <-p.done:
		return p.err
	case <-time.After(min(cmp.Or(PatienceOf(ctx), readWait), readWait) - time.Since(p.begun)):
		if time.Since(p.begun) < readWait {
			return ErrPending
		}
		return errSlow
	case <-ctx.Done():
		return ctx.Err()
	}
}

// queue has pieces in the order of their last use.
type queue struct {
	list.List
	bytes int64
}

func (q *queue) oldest() *piece {
	if q.Len() == 0 {
		return nil
	}
	return q.Front().Value.(*piece)
}

// cache limits the memory of all cold reads. When it is full, pieces that were read to their end leave first. Blocks are
// read ahead only while half of it is enough, so many readers do not displace each other's blocks.
type cache struct {
	budget *budget.Budget
	tasks  taskset.Set
	ctx    context.Context // of the tasks
	cancel context.CancelFunc

	mu       sync.Mutex
	pieces   map[pieceKey]*piece
	wanted   queue // a reader is expected
	finished queue
	indexes  queue
	planned  int64 // bytes of the pieces that are not downloaded yet
	loading  int64 // the part of planned that has memory
	loads    int   // downloads that have memory
	waiting  []*admission
	share    budget.Share
	isAging  bool // age runs
}

// admission is a download that waits for memory.
type admission struct {
	bytes   int64
	granted chan struct{}
}

// loadsMax limits the concurrent downloads.
const loadsMax = 32

func newCache(b *budget.Budget) *cache {
	c := &cache{budget: b, pieces: make(map[pieceKey]*piece), share: budget.Share{Of: b}}
	c.ctx, c.cancel = context.WithCancel(context.Background())
	return c
}

func (c *cache) close() {
	c.cancel()
	c.tasks.Close()
}

func (c *cache) capacity() int64 { return c.budget.Max() / 4 }

func (c *cache) size() int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.sizeLocked()
}

func (c *cache) sizeLocked() int64 {
	return c.wanted.bytes + c.finished.bytes + c.indexes.bytes + c.loading
}

// findLocked returns a piece, or nil if it must be downloaded.
func (c *cache) findLocked(key pieceKey) *piece {
	p := c.pieces[key]
	switch {
	case p == nil || p.queue == nil:
	case p.err == nil:
		c.moveLocked(p, p.queue)
	case time.Since(p.used) >= failureTime:
		c.dropLocked(p)
		return nil
	}
	return p
}

// planLocked adds a piece. The caller downloads it.
func (c *cache) planLocked(key pieceKey, bytes, ahead int64) *piece {
	p := &piece{key: key, begun: time.Now(), ahead: ahead, done: make(chan struct{}), bytes: bytes, holders: 1}
	c.pieces[key] = p
	c.planned += bytes
	if !c.isAging {
		c.isAging = true
		c.tasks.Go(c.age)
	}
	return p
}

// hasRoomAheadLocked reports whether so many bytes may be read ahead.
func (c *cache) hasRoomAheadLocked(bytes int64) bool {
	return c.wanted.bytes+c.planned+bytes <= c.capacity()/2
}

// admit waits until a download may allocate its bytes. The wait ends, because stalled downloads fail. The caller
// then passes each piece to complete, and calls leave.
func (c *cache) admit(bytes int64) {
	a := &admission{bytes, make(chan struct{})}
	c.mu.Lock()
	c.waiting = append(c.waiting, a)
	c.balanceLocked()
	c.mu.Unlock()
	<-a.granted
}

func (c *cache) leave() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.loads--
	c.balanceLocked()
}

// pieceMemory is about the size of a piece without content.
const pieceMemory = 512

// complete ends the download of a piece, whose result is set.
func (c *cache) complete(p *piece) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.planned -= p.bytes
	c.loading -= p.bytes
	p.bytes = int64(cap(p.batches))
	if p.trailer != nil {
		p.bytes = p.trailer.Memory()
	}
	if p.index != nil {
		p.bytes = int64(len(p.index)) + pieceMemory
		c.moveLocked(p, &c.indexes)
	} else {
		c.moveLocked(p, &c.wanted)
	}
	close(p.done)
	c.balanceLocked()
}

// finish notes that a reader has reached the end of a block.
func (c *cache) finish(p *piece) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if p.queue != nil {
		c.moveLocked(p, &c.finished)
	}
}

// balanceLocked admits the downloads that fit, in their order, and makes room for them.
func (c *cache) balanceLocked() {
	capacity := c.capacity()
	for len(c.waiting) > 0 && c.loads < loadsMax && (c.loading == 0 || c.loading+c.waiting[0].bytes <= capacity/2) {
		c.loading += c.waiting[0].bytes
		c.loads++
		close(c.waiting[0].granted)
		c.waiting = c.waiting[1:]
	}
	for c.sizeLocked() > capacity && c.finished.Len() > 0 {
		c.dropLocked(c.finished.oldest())
	}
	for c.sizeLocked() > capacity && c.indexes.Len() > 1 {
		c.dropLocked(c.indexes.oldest())
	}
	for c.sizeLocked() > capacity && c.wanted.Len() > 2 { // a block and its trailer stay, even if they are too large
		c.dropLocked(c.wanted.oldest())
	}
	c.share.Set(int(min(c.sizeLocked(), capacity)))
}

// moveLocked makes a piece the newest of a queue.
func (c *cache) moveLocked(p *piece, to *queue) {
	p.used = time.Now()
	if p.queue == to {
		to.MoveToBack(p.element)
		return
	}
	p.dequeueLocked()
	p.queue = to
	p.element = to.PushBack(p)
	to.bytes += p.bytes
}

func (p *piece) dequeueLocked() {
	if p.queue != nil {
		p.queue.Remove(p.element)
		p.queue.bytes -= p.bytes
		p.queue = nil
	}
}

func (c *cache) dropLocked(p *piece) {
	p.dequeueLocked()
	delete(c.pieces, p.key)
	p.releaseLocked()
}

// release ends a reader's use of a block.
func (c *cache) release(p *piece) {
	c.mu.Lock()
	defer c.mu.Unlock()
	p.releaseLocked()
}

func (p *piece) releaseLocked() {
	p.holders--
	if p.holders == 0 && cap(p.batches) == manifest.BlockBytes {
		blockBuffers.Put((*blockBuffer)(p.batches[:manifest.BlockBytes]))
	}
}

type blockBuffer [manifest.BlockBytes]byte

// blockBuffers saves the clearing of new memory, and keeps garbage from doubling the cache.
var blockBuffers = sync.Pool{New: func() any { return new(blockBuffer) }}

func newBuffer(bytes int64) []byte {
	if bytes < manifest.BlockBytes*3/4 || bytes > manifest.BlockBytes {
		return make([]byte, bytes)
	}
	return blockBuffers.Get().(*blockBuffer)[:bytes]
}

// age removes unused pieces until the cache is empty.
func (c *cache) age() {
	for backoff.Sleep(c.ctx, time.Second) == nil && c.ageOnce() {
	}
}

func (c *cache) ageOnce() (hasPieces bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for p := c.wanted.oldest(); p != nil && time.Since(p.used) >= wantedTime; p = c.wanted.oldest() {
		if p.err != nil {
			c.dropLocked(p)
		} else {
			c.moveLocked(p, &c.finished)
		}
	}
	for p := c.finished.oldest(); p != nil && time.Since(p.used) >= idleTime; p = c.finished.oldest() {
		c.dropLocked(p)
	}
	for p := c.indexes.oldest(); p != nil && time.Since(p.used) >= indexIdleTime; p = c.indexes.oldest() {
		c.dropLocked(p)
	}
	c.balanceLocked()
	c.isAging = len(c.pieces) > 0
	return c.isAging
}
