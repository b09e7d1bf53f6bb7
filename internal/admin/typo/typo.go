// Package typo finds the word that was probably meant.
package typo

// Nearest returns the word that differs from the given one by the fewest typing errors, if these are at most errorsMax
// and fewer than its letters; otherwise "".
func Nearest(word string, words []string, errorsMax int) string {
	best, cost := "", errorsMax+1
	for _, other := range words {
		if abs(len(word)-len(other)) >= cost {
			continue
		}
		if d := distance(word, other); d < cost && d < len(other) {
			best, cost = other, d
		}
	}
	return best
}

// distance is the number of insertions, deletions, changes and swaps of neighbours that turn a into b.
func distance(a, b string) int {
	before, last, row := make([]int, len(b)+1), make([]int, len(b)+1), make([]int, len(b)+1)
	for j := range last {
		last[j] = j
	}
	for i := range len(a) {
		row[0] = i + 1
		for j := range len(b) {
			change := last[j]
			if a[i] != b[j] {
				change++
			}
			row[j+1] = min(change, last[j+1]+1, row[j]+1)
			if i > 0 && j > 0 && a[i] == b[j-1] && a[i-1] == b[j] {
				row[j+1] = min(row[j+1], before[j-1]+1)
			}
		}
		before, last, row = last, row, before
	}
	return last[len(b)]
}

func abs(n int) int { return max(n, -n) }
