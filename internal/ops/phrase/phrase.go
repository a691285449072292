// Package phrase has the words that programs for operators share: how they name partitions, brokers and sizes.
package phrase

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/trunkline/trunkline/internal/xslices"
)

// Metadata stands for the shard of the cluster's metadata where a topic is named.
const Metadata = "(metadata)"

// Partition names a partition, or the metadata.
func Partition(topic string, partition uint32) string {
	if topic == Metadata {
		return topic
	}
	return fmt.Sprintf("%s/%d", topic, partition)
}

// Plural counts things, as in "1 move" and "3 moves".
func Plural(n int, thing string) string {
	if n == 1 {
		return "1 " + thing
	}
	return fmt.Sprintf("%d %ss", n, thing)
}

// Size prints bytes in the largest unit that leaves a number above 10, without fractions.
func Size(n uint64) string {
	for _, u := range []struct {
		name string
		unit uint64
	}{{"TiB", 1 << 40}, {"GiB", 1 << 30}, {"MiB", 1 << 20}, {"KiB", 1 << 10}} {
		if n >= 10*u.unit {
			return fmt.Sprintf("%d %s", n/u.unit, u.name)
		}
	}
	return fmt.Sprintf("%d B", n)
}

// Brokers names brokers, as in "broker 3" and "brokers 2, 3".
func Brokers[T ~uint64 | ~uint32](ids []T) string {
	words := xslices.Map(ids, func(id T) string { return fmt.Sprint(uint64(id)) })
	if len(words) == 1 {
		return "broker " + words[0]
	}
	return "brokers " + strings.Join(words, ", ")
}

// prefix is what errors of package client begin with, also within others.
var prefix = regexp.MustCompile(`(^|: |\n)trunkline: `)

// contextErrors has what Go says of a context that has ended, and what people say.
var contextErrors = strings.NewReplacer("context deadline exceeded", "timed out", "context canceled: ", "", "context canceled", "interrupted")

// Error says an error to people.
func Error(err error) string {
	lines := strings.Split(contextErrors.Replace(prefix.ReplaceAllString(err.Error(), "$1")), "\n")
	for i, line := range lines {
		if len(line) > 2*errorEndBytes { // It quotes an absurd input, and the cause is at one of its ends.
			lines[i] = strings.ToValidUTF8(line[:errorEndBytes]+" ... "+line[len(line)-errorEndBytes:], "")
		}
	}
	return strings.Join(slices.Compact(lines), "\n") // what ends a subscription also fails its Close
}

// errorEndBytes is how much of each end of a long line an error keeps.
const errorEndBytes = 1 << 10
