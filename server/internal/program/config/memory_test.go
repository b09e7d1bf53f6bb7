package config

import "testing"

func TestBudgetsFollowTheMemoryLimit(t *testing.T) {
	defer func(earlier func() int64) { cgroupMemory = earlier }(cgroupMemory)
	cgroupMemory = func() int64 { return 256 << 20 }
	for _, tc := range []struct {
		name, file string
		wantMiB    [3]int64
		warnings   int
	}{
		{"the cgroup's", "", [3]int64{32, 32, 16}, 0},
		{"turned off", "limits: {memory: off}", [3]int64{256, 256, 128}, 0},
		{"a large one", "limits: {memory: 8GiB}", [3]int64{256, 256, 128}, 0},
		{"too small", "limits: {memory: 64MiB}", [3]int64{8, 8, 4}, 1},
		{"a key that fits", "storage: {memory: 64MiB}", [3]int64{32, 64, 16}, 0},
		{"a key that does not fit", "limits: {pending_total: 256MiB}", [3]int64{256, 32, 16}, 1},
	} {
		c, err := load(t, tc.file, nil, nil)
		got := [3]int64{int64(c.Limits.PendingTotal >> 20), c.Storage.Memory >> 20, c.Storage.CleanerMemory >> 20}
		if err != nil || got != tc.wantMiB || len(c.Warnings) != tc.warnings {
			t.Errorf("%s: %v, %q, %v", tc.name, got, c.Warnings, err)
		}
	}
	if _, err := load(t, "limits: {memory: much}", nil, nil); err == nil {
		t.Error("a limit that is no size is accepted")
	}
}
