package crashfs

import "slices"

// blockBytes is the unit in which files take memory, and space on a Disk.
const blockBytes = 4096

// block is immutable, so that copies of a file can share it.
type block [blockBytes]byte

var zeros block

// content is the bytes of a file. A change costs only the blocks that it touches.
type content struct {
	size   int64
	blocks []*block // nil or missing: zeros
}

func (c *content) clone() content { return content{c.size, slices.Clone(c.blocks)} }

func (c *content) blockAt(off int64) *block {
	if i := int(off / blockBytes); i < len(c.blocks) && c.blocks[i] != nil {
		return c.blocks[i]
	}
	return &zeros
}

// read fills p up to the end of the content, and returns the number of bytes.
func (c *content) read(p []byte, off int64) (n int) {
	p = p[:max(0, min(int64(len(p)), c.size-off))]
	for n < len(p) {
		at := off + int64(n)
		n += copy(p[n:], c.blockAt(at)[at%blockBytes:])
	}
	return n
}

// write may keep p, which must not change afterwards.
func (c *content) write(p []byte, off int64) {
	c.size = max(c.size, off+int64(len(p)))
	for len(p) > 0 {
		i := int(off / blockBytes)
		for len(c.blocks) <= i {
			c.blocks = append(c.blocks, nil)
		}
		n := blockBytes
		if off%blockBytes == 0 && len(p) >= blockBytes {
			c.blocks[i] = (*block)(p)
		} else {
			changed := *c.blockAt(off)
			n = copy(changed[off%blockBytes:], p)
			c.blocks[i] = &changed
		}
		p = p[n:]
		off += int64(n)
	}
}

// resize cuts the content, or extends it with zeros.
func (c *content) resize(size int64) {
	end := wholeBlocks(size)
	if kept := int(end / blockBytes); kept <= len(c.blocks) {
		c.blocks = slices.Delete(c.blocks, kept, len(c.blocks))
		c.write(zeros[:end-size], size)
	}
	c.size = size
}

func (c *content) apply(w write) {
	if w.cut {
		c.resize(w.off)
	} else {
		c.write(w.bytes, w.off)
	}
}

// wholeBlocks rounds a number of bytes up to a multiple of blockBytes.
func wholeBlocks(bytes int64) int64 { return (bytes + blockBytes - 1) / blockBytes * blockBytes }
