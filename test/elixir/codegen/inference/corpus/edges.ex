defmodule MyApp.Shop.Edges do
  use MyApp.Calls
  import Ecto.{Changeset, Query}
  alias MyApp.Repo
  alias MyApp.Shop.{Item, Maker, Note, Step, Ticket, Wallet}

  # Specs that allow more than they seem to.
  @spec by_id() :: map()
  def by_id, do: %{7 => 3}
  @spec date_as_map() :: map()
  def date_as_map, do: ~D[2026-01-01]
  @spec any_struct() :: struct()
  def any_struct, do: Decimal.new(1)
  @spec any_schema() :: Ecto.Schema.t()
  def any_schema, do: Repo.get!(Note, Repo.insert!(%Note{}).id)
  @spec plan() :: atom()
  def plan, do: nil
  @spec handler() :: module()
  def handler, do: Enum
  @spec wallet() :: Wallet.t()
  def wallet, do: Repo.get!(Wallet, 1)

  @type outcome :: {:ok, Wallet.t()} | {:error, Ecto.Changeset.t()}
  @spec blank() :: Wallet.t()
  def blank, do: %Wallet{}
  @calls [[%{}]]
  @spec preview(map()) :: outcome()
  def preview(attrs), do: %Wallet{} |> cast(attrs, [:balance]) |> apply_action(:insert)
  @spec partial() :: [Wallet.t()]
  def partial, do: Repo.all(from w in Wallet, select: [:balance])
  @spec partial_struct() :: Wallet.t() | nil
  def partial_struct, do: Repo.one(from w in Wallet, select: struct(w, [:balance]))
  @spec page() :: %{entries: [Wallet.t()]}
  def page, do: %{entries: [%Wallet{}]}
  def through_spec, do: {blank(), page()}
  @spec saved() :: Wallet.t()
  def saved, do: Repo.insert!(blank())

  @calls [[%{}], [%{"balance" => 1.5, "level" => 3}]]
  def open(attrs), do: %Wallet{} |> cast(attrs, [:balance, :level]) |> Repo.insert!()
  def priced, do: Repo.insert!(%Item{name: "pot", price: 1.5})
  def balances, do: with({:ok, wallet} <- Repo.insert(%Wallet{}), do: {:ok, {wallet.balance, %{rates: wallet.rates}}})
  def price_or_zero, do: Repo.get!(Item, 2).price || 0

  def forced_valid do
    changeset = %Note{} |> cast(%{}, [:kind]) |> validate_required(:kind)
    Repo.insert!(%{changeset | valid?: true, errors: []})
  end
  def rematched, do: %Item{} = struct(Item, name: 1)

  defp names, do: from(i in Item, select: i.name)
  def preload_through, do: Repo.preload(Repo.get!(Wallet, 1), items: from(i in Item, select: %{id: i.id}))
  def preload_in_embed, do: Repo.preload(Repo.get!(Wallet, 1), Enum.to_list(owner: [maker: [items: names()]]))

  def early_closure do
    abort = fn _ -> Repo.rollback(:mine) end
    Repo.transaction(fn -> Enum.each([1], abort) end)
  end
  def stored_closure do
    abort = Function.identity(&abort/1)
    Repo.transaction(fn -> Enum.each([1], abort) end)
  end
  defp abort(_), do: Repo.rollback(:mine)
  defp limited, do: %Note{} |> change() |> prepare_changes(fn changeset -> changeset.repo.rollback(:quota) end)
  def prepared do
    changeset = limited()
    Repo.transaction(fn -> Repo.insert!(changeset) && 1 end)
  end
  def prepared_write, do: Repo.insert(limited())

  @calls []
  def check, do: Repo.rollback(:over_quota)
  defp quota, do: Application.get_env(:my_app, :quota, __MODULE__)
  def dynamic_module do
    module = quota()
    Repo.transaction(fn -> module.check() && 1 end)
  end
  def dynamic_bare, do: Repo.transaction(fn -> quota().check && 1 end)
  def dynamic_closure do
    check = fn _ -> quota().check() end
    Repo.transaction(fn -> Enum.each([1], check) end)
  end
  def field_in_transaction do
    user = Function.identity(%{id: 1})
    Repo.transaction(fn -> if(user.id, do: 1, else: 2) end)
  end

  def custom_default, do: Repo.insert!(%Ticket{})
  def custom_items, do: Repo.insert!(%Ticket{priority: :low, history: [1]})
  def custom_change, do: %Ticket{priority: :low} |> Repo.insert!() |> change(priority: 1) |> Repo.update!()
  def custom_embed, do: Repo.insert!(%Ticket{priority: :low, step: %Step{}})
  def custom_child, do: Repo.insert!(%Ticket{priority: :low, children: [%Ticket{}]})
  def custom_cast, do: %Ticket{priority: :low} |> cast(%{priority: "high"}, [:priority]) |> Repo.insert!()

  def turnover, do: Enum.sum(Repo.all(from m in Maker, where: m.id == 1, select: m.turnover))
  def power, do: Integer.pow(2, 64)
  @calls [[9_007_199_254_740_993]]
  def by_turnover(turnover), do: Repo.get_by(Maker, turnover: turnover)
  @calls [[[include_deleted?: true]]]
  def listed(opts \\ []), do: if(Keyword.get(opts, :include_deleted?, false), do: 1, else: 0)
end
