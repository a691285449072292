package xslices_test

import (
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/trunkline/trunkline/internal/xslices"
)

func TestMapFilterAndCount(t *testing.T) {
	s, odd := []int{3, 2, 1}, func(n int) bool { return n%2 == 1 }
	require.Equal(t, []string{"3", "2", "1"}, xslices.Map(s, strconv.Itoa))
	require.Equal(t, []string{}, xslices.Map(nil, strconv.Itoa))
	require.Equal(t, []int{3, 1}, xslices.Filter(s, odd))
	require.Nil(t, xslices.Filter([]int{2}, odd))
	require.Equal(t, 2, xslices.Count(s, odd))
	require.Equal(t, []int{3, 2, 1}, s)
}
