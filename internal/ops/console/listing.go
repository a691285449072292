package console

import (
	"cmp"
	"net/http"
	"slices"
	"strings"

	"github.com/trunkline/trunkline/internal/xslices"
)

// searchMatcher returns a function that reports whether one of some texts has ?search in it.
func searchMatcher(r *http.Request) func(...string) bool {
	search := strings.ToLower(strings.TrimSpace(r.FormValue("search")))
	return func(texts ...string) bool {
		return slices.ContainsFunc(texts, func(t string) bool { return strings.Contains(strings.ToLower(t), search) })
	}
}

// pageSize is how many topics, subscriptions, transactions, keys or objects a response has.
const pageSize = 50

// page returns the part of a list that begins with number from.
func page[T any](all []T, from int) []T {
	all = all[min(from, len(all)):]
	return all[:min(len(all), pageSize)]
}

// listing describes how the rows of a list can be searched, filtered and sorted.
type listing[T any] struct {
	texts  func(*T) []string
	kinds  map[string]func(*T) bool
	orders map[string]func(a, b *T) int
}

// by returns the ascending order of one field.
func by[T any, V cmp.Ordered](field func(*T) V) func(a, b *T) int {
	return func(a, b *T) int { return cmp.Compare(field(a), field(b)) }
}

// page applies the parameters search, kind, sort and from to rows, which it does not modify. Equal rows keep their order.
func (l listing[T]) page(r *http.Request, rows []T) (_ []T, total int, _ error) {
	field, descending := strings.CutPrefix(r.FormValue("sort"), "-")
	order, orderErr := chooseParam("sort", field, l.orders)
	kind, kindErr := chooseParam("kind", r.FormValue("kind"), l.kinds)
	from, fromErr := intParam(r, "from", 0)
	if err := cmp.Or(orderErr, kindErr, fromErr); err != nil {
		return nil, 0, err
	}
	var found []*T
	matches := searchMatcher(r)
	for i := range rows {
		if row := &rows[i]; (kind == nil || kind(row)) && matches(l.texts(row)...) {
			found = append(found, row)
		}
	}
	if order != nil && descending {
		slices.SortStableFunc(found, func(a, b *T) int { return order(b, a) })
	} else if order != nil {
		slices.SortStableFunc(found, order)
	}
	return mapRows(page(found, from), func(row *T) T { return *row }), len(found), nil
}

// mapRows converts a list. Its result is never nil, which JSON would encode as null.
func mapRows[E, R any](all []E, convert func(E) R) []R {
	return append([]R{}, xslices.Map(all, convert)...)
}

// orZero returns the value of an optional field.
func orZero[T any](p *T) T { return *cmp.Or(p, new(T)) }
